// ReadySockets: which of a loop's connections can go on, by an epoll set of their own that asio watches as one descriptor.
// asio arms a socket anew after each read, with a system call; here nothing is armed, and one call names all that are ready,
// which saves ten thousand agents' PINGs a third of their system calls.
//
// The events are edges (epoll(7), "edge-triggered"): whoever is told reads until the socket has no more.
// Its loop's thread only.
#pragma once

#include <boost/asio/posix/stream_descriptor.hpp>
#include <cstdint>
#include <functional>

#include "server/common/threads/loop_executor.h"

namespace rallypoint::server {

class ReadySockets {
 public:
  struct Ready {
    bool input = false;   ///< something came, or the end did
    bool output = false;  ///< there is room to write
    bool ended = false;   ///< nothing comes behind what is there: no further edge will tell of it
  };
  /// `tag` as add() had it; perhaps of a socket that was closed in the same round.
  using OnReady = std::function<void(uint32_t tag, Ready ready)>;

  ReadySockets(LoopExecutor& executor, OnReady on_ready);

  /// Until it is closed. What is ready already is told too.
  void add(int socket, uint32_t tag);

 private:
  void arm();
  void serve();

  LoopExecutor& executor_;
  boost::asio::posix::stream_descriptor epoll_;
  OnReady on_ready_;
  bool armed_ = false;
};

}  // namespace rallypoint::server
