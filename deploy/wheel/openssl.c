// Makes Debian's static OpenSSL work inside the portable library.
#include <openssl/crypto.h>

// The machine's openssl.cnf and the modules that it names belong to another OpenSSL.
__attribute__((constructor)) static void ignore_configuration(void) {
  OPENSSL_init_crypto(OPENSSL_INIT_NO_LOAD_CONFIG | OPENSSL_INIT_NO_ATEXIT, NULL);
}

#include <stdio.h>
#ifndef __GLIBC__
// musl has glibc's types, but lacks the following functions.
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/select.h>

static void require(int fits) {
  if (!fits) abort();
}

void* __memcpy_chk(void* to, const void* from, size_t size, size_t room) {
  require(size <= room);
  return memcpy(to, from, size);
}
void* __memset_chk(void* to, int byte, size_t size, size_t room) {
  require(size <= room);
  return memset(to, byte, size);
}
char* __strcat_chk(char* to, const char* from, size_t room) {
  require(strlen(to) + strlen(from) < room);
  return strcat(to, from);
}
long __fdelt_chk(long descriptor) {
  require(descriptor >= 0 && descriptor < FD_SETSIZE);
  return descriptor / (8 * (long)sizeof(long));
}
int __sprintf_chk(char* to, int level, size_t room, const char* format, ...) {
  va_list arguments;
  va_start(arguments, format);
  const int size = vsnprintf(to, room, format, arguments);
  va_end(arguments);
  require(size < 0 || (size_t)size < room);
  return size;
}
int __vfprintf_chk(FILE* file, int level, const char* format, va_list arguments) {
  return vfprintf(file, format, arguments);
}
int __fprintf_chk(FILE* file, int level, const char* format, ...) {
  va_list arguments;
  va_start(arguments, format);
  const int size = vfprintf(file, format, arguments);
  va_end(arguments);
  return size;
}
// On Arm, OpenSSL leaves its handler of SIGILL this way if a probe finds that an instruction is missing.
_Noreturn void __longjmp_chk(sigjmp_buf target, int value) {
  siglongjmp(target, value);
}
FILE* fopen64(const char* path, const char* mode) {
  return fopen(path, mode);
}

// OpenSSL needs these only for asynchronous jobs, and the library starts none.
int getcontext(void* context) {
  return -1;
}
int setcontext(const void* context) {
  return -1;
}
int swapcontext(void* old, const void* context) {
  return -1;
}
void makecontext(void* context, void (*function)(void), int count, ...) {}
#endif
