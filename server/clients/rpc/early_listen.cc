#include "server/clients/rpc/early_listen.h"

#include <fcntl.h>
#include <netinet/in.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <cstdint>
#include <utility>

namespace {

struct EarlyListeners {
  in_port_t port;  // network order, 0 = none
  int v4;          // 0 = not listening, or taken
  int v6;
};
// Zero-initialised, so no constructor can run later and empty it.
EarlyListeners g_early;

}  // namespace

#if defined(__x86_64__)

// What runs before the C library: nothing here may call it (not even for memcpy), use thread-local storage (errno, the
// stack protector) or need a relocation.
namespace {

constexpr int kBacklog = 4096;  // as in listener.cc

[[gnu::no_stack_protector]] long system_call(long number, long first, long second, long third, long fourth = 0, long fifth = 0) {
  long result;
  register long r10 asm("r10") = fourth;
  register long r8 asm("r8") = fifth;
  asm volatile("syscall" : "=a"(result) : "a"(number), "D"(first), "S"(second), "d"(third), "r"(r10), "r"(r8) : "rcx", "r11", "memory");
  return result;
}

/// The descriptor, or 0.
template <class Address>
[[gnu::no_stack_protector]] int listen_early(int family, const Address& address) {
  long descriptor = system_call(SYS_socket, family, SOCK_STREAM | SOCK_CLOEXEC, 0);
  if (descriptor < 0) return 0;
  if (descriptor <= STDERR_FILENO) {  // the parent process closed a standard one, and output would go to a client
    const long standard = descriptor;
    descriptor = system_call(SYS_fcntl, standard, F_DUPFD_CLOEXEC, STDERR_FILENO + 1);
    system_call(SYS_close, standard, 0, 0);
    if (descriptor < 0) return 0;
  }
  const int on = 1;
  const long on_at = reinterpret_cast<long>(&on);
  system_call(SYS_setsockopt, descriptor, SOL_SOCKET, SO_REUSEADDR, on_at, sizeof on);
  if (family == AF_INET6) system_call(SYS_setsockopt, descriptor, IPPROTO_IPV6, IPV6_V6ONLY, on_at, sizeof on);
  if (system_call(SYS_bind, descriptor, reinterpret_cast<long>(&address), sizeof address) == 0 &&
      system_call(SYS_listen, descriptor, kBacklog, 0) == 0)
    return static_cast<int>(descriptor);
  system_call(SYS_close, descriptor, 0, 0);
  return 0;
}

/// What follows the prefix in the text, or null.
[[gnu::no_stack_protector]] const char* after(const char* text, const char* prefix) {
  for (; *prefix != '\0'; ++prefix, ++text)
    if (*text != *prefix) return nullptr;
  return text;
}

}  // namespace

/// `stack` as the kernel lays it out for a new program: argc, then argv.
extern "C" [[gnu::no_stack_protector, gnu::used]] void rallypoint_listen_early(const long* stack) {
  const long argc = stack[0];
  const auto* argv = reinterpret_cast<const char* const*>(stack + 1);
  for (long i = 1; i < argc; ++i)
    if (after(argv[i], "--check-config") != nullptr || after(argv[i], "-check-config") != nullptr) return;
  for (long i = 1; i + 1 < argc; ++i) {
    const char* rest = after(argv[i], "--listen-client-urls");
    if (rest == nullptr || *rest != '\0') continue;
    const char* digit = after(argv[i + 1], "http://localhost:");
    if (digit == nullptr) return;
    unsigned port = 0;
    for (; *digit >= '0' && *digit <= '9' && port <= UINT16_MAX; ++digit) port = port * 10 + static_cast<unsigned>(*digit - '0');
    if (*digit != '\0' || port == 0 || port > UINT16_MAX) return;
    sockaddr_in v4 = {};
    v4.sin_family = AF_INET;
    v4.sin_port = htons(static_cast<uint16_t>(port));
    v4.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    sockaddr_in6 v6 = {};
    v6.sin6_family = AF_INET6;
    v6.sin6_port = v4.sin_port;
    v6.sin6_addr.s6_addr[15] = 1;
    const int first = listen_early(AF_INET, v4);  // each of torch's tries ends with IPv4
    g_early = {v4.sin_port, first, listen_early(AF_INET6, v6)};
    return;
  }
}

// The program's entry point (CMakeLists.txt): the above, then the C library's own, which wants rdx and the stack as they were.
asm(R"(
  .text
  .globl rallypoint_entry
  .type rallypoint_entry, @function
rallypoint_entry:
  mov %rsp, %rdi
  push %rdx
  push %rdx
  call rallypoint_listen_early
  pop %rdx
  pop %rdx
  jmp _start
  .size rallypoint_entry, .-rallypoint_entry
)");

#endif

namespace rallypoint::server {

int take_early_listener(const sockaddr* address) {
  int* descriptor = nullptr;
  if (address->sa_family == AF_INET) {
    const auto& v4 = reinterpret_cast<const sockaddr_in&>(*address);
    if (v4.sin_port == g_early.port && v4.sin_addr.s_addr == htonl(INADDR_LOOPBACK)) descriptor = &g_early.v4;
  } else {
    const auto& v6 = reinterpret_cast<const sockaddr_in6&>(*address);
    if (v6.sin6_port == g_early.port && IN6_IS_ADDR_LOOPBACK(&v6.sin6_addr)) descriptor = &g_early.v6;
  }
  return descriptor == nullptr || *descriptor == 0 ? -1 : std::exchange(*descriptor, 0);
}

bool has_early_listener(uint16_t port) { return htons(port) == g_early.port && (g_early.v4 != 0 || g_early.v6 != 0); }

void close_early_listeners() {
  for (int* descriptor : {&g_early.v4, &g_early.v6})
    if (*descriptor != 0) ::close(std::exchange(*descriptor, 0));
}

}  // namespace rallypoint::server
