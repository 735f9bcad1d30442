// Every error number with its message.
#ifndef FAASM_SRC_POSIX_ERROR_LIST_H
#define FAASM_SRC_POSIX_ERROR_LIST_H

#define ERROR_LIST(X) \
    X(E2BIG, "Argument list too long") \
    X(EACCES, "Permission denied") \
    X(EADDRINUSE, "Address already in use") \
    X(EADDRNOTAVAIL, "Cannot assign requested address") \
    X(EAFNOSUPPORT, "Address family not supported by protocol") \
    X(EAGAIN, "Resource temporarily unavailable") \
    X(EALREADY, "Operation already in progress") \
    X(EBADF, "Bad file descriptor") \
    X(EBADMSG, "Bad message") \
    X(EBUSY, "Device or resource busy") \
    X(ECANCELED, "Operation canceled") \
    X(ECHILD, "No child processes") \
    X(ECONNABORTED, "Software caused connection abort") \
    X(ECONNREFUSED, "Connection refused") \
    X(ECONNRESET, "Connection reset by peer") \
    X(EDEADLK, "Resource deadlock avoided") \
    X(EDESTADDRREQ, "Destination address required") \
    X(EDOM, "Numerical argument out of domain") \
    X(EDQUOT, "Disk quota exceeded") \
    X(EEXIST, "File exists") \
    X(EFAULT, "Bad address") \
    X(EFBIG, "File too large") \
    X(EHOSTUNREACH, "No route to host") \
    X(EIDRM, "Identifier removed") \
    X(EILSEQ, "Invalid or incomplete multibyte or wide character") \
    X(EINPROGRESS, "Operation now in progress") \
    X(EINTR, "Interrupted system call") \
    X(EINVAL, "Invalid argument") \
    X(EIO, "Input/output error") \
    X(EISCONN, "Transport endpoint is already connected") \
    X(EISDIR, "Is a directory") \
    X(ELOOP, "Too many levels of symbolic links") \
    X(EMFILE, "Too many open files") \
    X(EMLINK, "Too many links") \
    X(EMSGSIZE, "Message too long") \
    X(EMULTIHOP, "Multihop attempted") \
    X(ENAMETOOLONG, "File name too long") \
    X(ENETDOWN, "Network is down") \
    X(ENETRESET, "Network dropped connection on reset") \
    X(ENETUNREACH, "Network is unreachable") \
    X(ENFILE, "Too many open files in system") \
    X(ENOBUFS, "No buffer space available") \
    X(ENODEV, "No such device") \
    X(ENOENT, "No such file or directory") \
    X(ENOEXEC, "Exec format error") \
    X(ENOLCK, "No locks available") \
    X(ENOLINK, "Link has been severed") \
    X(ENOMEM, "Cannot allocate memory") \
    X(ENOMSG, "No message of desired type") \
    X(ENOPROTOOPT, "Protocol not available") \
    X(ENOSPC, "No space left on device") \
    X(ENOSYS, "Function not implemented") \
    X(ENOTCONN, "Transport endpoint is not connected") \
    X(ENOTDIR, "Not a directory") \
    X(ENOTEMPTY, "Directory not empty") \
    X(ENOTRECOVERABLE, "State not recoverable") \
    X(ENOTSOCK, "Socket operation on non-socket") \
    X(ENOTSUP, "Operation not supported") \
    X(ENOTTY, "Inappropriate ioctl for device") \
    X(ENXIO, "No such device or address") \
    X(EOVERFLOW, "Value too large for defined data type") \
    X(EOWNERDEAD, "Owner died") \
    X(EPERM, "Operation not permitted") \
    X(EPIPE, "Broken pipe") \
    X(EPROTO, "Protocol error") \
    X(EPROTONOSUPPORT, "Protocol not supported") \
    X(EPROTOTYPE, "Protocol wrong type for socket") \
    X(ERANGE, "Numerical result out of range") \
    X(EROFS, "Read-only file system") \
    X(ESPIPE, "Illegal seek") \
    X(ESRCH, "No such process") \
    X(ESTALE, "Stale file handle") \
    X(ETIMEDOUT, "Connection timed out") \
    X(ETXTBSY, "Text file busy") \
    X(EXDEV, "Invalid cross-device link") \
    X(ENOTCAPABLE, "Capabilities insufficient") \
    X(ENODATA, "No data available") \
    X(ENOSR, "Out of streams resources") \
    X(ENOSTR, "Device not a stream") \
    X(ETIME, "Timer expired") \
    X(ENOTBLK, "Block device required") \
    X(ESHUTDOWN, "Cannot send after transport endpoint shutdown") \
    X(EHOSTDOWN, "Host is down") \
    X(EPFNOSUPPORT, "Protocol family not supported") \
    X(ESOCKTNOSUPPORT, "Socket type not supported") \
    X(ETOOMANYREFS, "Too many references: cannot splice") \
    X(EUSERS, "Too many users") \
    X(EREMOTE, "Object is remote") \
    X(EREMOTEIO, "Remote I/O error") \
    X(ENONET, "Machine is not on the network") \
    X(EBADFD, "File descriptor in bad state") \
    X(EBADE, "Invalid exchange") \
    X(EBADR, "Invalid request descriptor") \
    X(EBADRQC, "Invalid request code") \
    X(ECHRNG, "Channel number out of range") \
    X(ECOMM, "Communication error on send") \
    X(ELIBACC, "Can not access a needed shared library") \
    X(ELIBBAD, "Accessing a corrupted shared library") \
    X(ENOPKG, "Package not installed") \
    X(ENOTUNIQ, "Name not unique on network") \
    X(EREMCHG, "Remote address changed") \
    X(ERESTART, "Interrupted system call should be restarted") \
    X(ESTRPIPE, "Streams pipe error") \
    X(EUCLEAN, "Structure needs cleaning") \
    X(EUNATCH, "Protocol driver not attached") \
    X(ENOMEDIUM, "No medium found") \
    X(EMEDIUMTYPE, "Wrong medium type") \
    X(ENOKEY, "Required key not available") \
    X(EKEYEXPIRED, "Key has expired") \
    X(EKEYREVOKED, "Key has been revoked") \
    X(EKEYREJECTED, "Key was rejected by service")

#endif
