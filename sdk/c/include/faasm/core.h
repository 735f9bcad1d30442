// The functions that existing Faasm programs call. Each wraps the corresponding import in
// host_interface.h. Lengths are in bytes.
#ifndef FAASM_FAASM_CORE_H
#define FAASM_FAASM_CORE_H

#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#define FAASM_ZYGOTE() extern "C" int _faasm_zygote()
#else
// Defines the function that an instance runs once before main or a chained function. It returns 0;
// any other value becomes the call's result, and nothing else runs.
#define FAASM_ZYGOTE() int _faasm_zygote(void)
#endif

// Defines the function that a call runs, in programs that do not name it main.
#define FAASM_MAIN_FUNC() int main(int argc, char *argv[])

typedef int (*FaasmFuncPtr)();

// Casts an array or pointer to the byte pointer that the functions below take.
#define BYTES(arr) ((uint8_t*)(arr))

// --- Input and output -------------------------------------------------------------------------

long faasmGetInputSize(void);
// Copies at most `bufferLen` bytes of the input.
void faasmGetInput(uint8_t* buffer, long bufferLen);
// Sets the output, replacing any earlier output.
void faasmSetOutput(const char* newOutput, long outputLen);

// --- Calls ------------------------------------------------------------------------------------

// Each returns the id of the call. An error, such as an unknown function, aborts the caller.
unsigned int faasmChainNamed(const char* name, const uint8_t* inputData, long inputDataSize);
unsigned int faasmChain(FaasmFuncPtr funcPtr, const uint8_t* inputData, long inputDataSize);
// Chains `nFuncs` calls of a function, each with the string `inputData` as its input, and waits for
// them all. Returns 0 if all succeeded, and otherwise 1.
unsigned int faasmChainBatch(FaasmFuncPtr funcPtr, const char* inputData, int nFuncs);
// Waits for a call to complete, and returns its result; 0 means success.
unsigned int faasmAwaitCall(unsigned int callId);
// Like faasmAwaitCall, but also returns the output, which the caller must free.
unsigned int faasmAwaitCallOutput(unsigned int messageId, char** output, int* outputLen);

// --- State ------------------------------------------------------------------------------------

// <faasm.h> describes the guarantees of local replicas, pushes and pulls. A missing value starts with
// the total length that the caller passes, and is created by its first push. These functions cannot
// return errors, so any error aborts the call with a message that names the cause.

// Returns 0 if the value does not exist.
size_t faasmReadStateSize(const char* key);
// Copies at most `bufferLen` bytes; returns the count, or the value's size if `bufferLen` is 0.
long faasmReadState(const char* key, unsigned char* buffer, long bufferLen);
// Copies the concatenation of the first `nElems` elements.
void faasmReadAppendedState(const char* key, uint8_t* buffer, long bufferLen, long nElems);
// The Ptr functions return pointers into the local replica that all instances on the node share.
uint8_t* faasmReadStatePtr(const char* key, long totalLen);
void faasmReadStateOffset(const char* key, long totalLen, long offset, uint8_t* buffer,
                          long bufferLen);
uint8_t* faasmReadStateOffsetPtr(const char* key, long fullLen, long offset, long len);
void faasmWriteState(const char* key, const uint8_t* data, long dataLen);
void faasmAppendState(const char* key, const uint8_t* data, long dataLen);
void faasmClearAppendedState(const char* key);
void faasmWriteStateOffset(const char* key, long totalLen, long offset, const uint8_t* data,
                           long dataLen);
// Returns the size of the file in bytes.
unsigned long faasmWriteStateFromFile(const char* key, const char* filePath);
// Flags bytes for faasmPushStatePartial, which sends only the bytes flagged by these functions or by
// faasmWriteStateOffset.
void faasmFlagStateDirty(const char* key, long totalLen);
void faasmFlagStateOffsetDirty(const char* key, long totalLen, long offset, long len);
void faasmPushState(const char* key);
void faasmPushStatePartial(const char* key);
// Sends only the bytes that are nonzero in the value `maskKey`.
void faasmPushStatePartialMask(const char* key, const char* maskKey);
void faasmPullState(const char* key, long stateLen);
// Locks shared by the instances on this node.
void faasmLockStateRead(const char* key);
void faasmUnlockStateRead(const char* key);
void faasmLockStateWrite(const char* key);
void faasmUnlockStateWrite(const char* key);

// --- Python, configuration, debugging ---------------------------------------------------------

// Each returns a string that the caller must free.
char* faasmGetPythonUser(void);
char* faasmGetPythonFunc(void);
char* faasmGetPythonEntry(void);
// Returns whether a configuration flag of the node is set. The only flag is ALWAYS_ON.
unsigned int getConfFlag(const char* key);
// Writes the guest's stack to the log.
void faasmBacktrace(const int depth);

#ifdef __cplusplus
}
#endif

#endif
