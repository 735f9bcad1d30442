// execute_command_line and system, with gfortran's results. Commands always run synchronously.
#include <stdlib.h>

#include "arguments.h"
#include "shell.h"

enum { INVALID_COMMAND = 3 };

void _FortranAExecuteCommandLine(const CFI_cdesc_t *command, bool waits, const CFI_cdesc_t *exitstat,
                                 const CFI_cdesc_t *cmdstat, const CFI_cdesc_t *cmdmsg, const char *file, int line)
{
    static const char message[] = "Unsupported command line";
    char *text = allocated(strndup(command->base_addr, command->elem_len));
    for (size_t length = strlen(text); length > 0 && text[length - 1] == ' ';)
        text[--length] = '\0';
    faasm_fortran_flush();
    const int status = faasm_fortran_run_line(text);
    free(text);
    // Flang implements system, which returns a wait status, by passing a cmdstat of kind 2. gfortran rejects that kind.
    const bool is_system = is_present(cmdstat) && cmdstat->elem_len == 2;
    if (waits)
        store_integer(exitstat, is_system ? status << 8 : status);
    store_integer(cmdstat, status == UNSUPPORTED_COMMAND ? INVALID_COMMAND : 0);
    if (status != UNSUPPORTED_COMMAND)
        return;
    if (!is_present(cmdstat))
        _FortranAReportFatalUserError(message, file, line);
    if (is_present(cmdmsg)) {
        memset(cmdmsg->base_addr, ' ', cmdmsg->elem_len);
        memcpy(cmdmsg->base_addr, message, strnlen(message, cmdmsg->elem_len));
    }
}
