// The client library behind a C interface, for bindings: calls by name with JSON in and out, streams, an agent's session and
// the TCPStore proxy. The Python package loads it with ctypes.
//
// Every function may be called from any thread; those that wait do so outside of any interpreter. A handle belongs to the
// process that made it: after a fork the child makes its own and forgets the parent's without closing it. fork() is safe while other
// threads use the library.
//
// Text goes in as UTF-8, JSON by protobuf's mapping: field names as in the .proto files, bytes in base64, 64-bit numbers as
// strings or numbers (they come out as strings). Text that comes out is the caller's, to be freed with rp_free().
//
// Functions that can fail return 0, or a gRPC status code with the message in *out; RP_TIMEOUT and RP_END are of waiting on a
// stream or an agent.
#pragma once

#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

#define RP_TIMEOUT 200 // nothing came in time
#define RP_END 201     // nothing will come any more; *out says why

typedef struct rp_client rp_client;
typedef struct rp_stream rp_stream;
typedef struct rp_agent rp_agent;
typedef struct rp_store rp_store;
typedef struct rp_lighthouse rp_lighthouse;
typedef struct rp_poller rp_poller;

void rp_free(char* text);
// Call it right after a function has returned a gRPC status code or null, on the same thread. It returns the reason of that error,
// such as "RUN_CLOSED", or "" if there is none (raft/base/reason.h). Do not free it. The JSON of a stream's end and of an agent's news
// has the field "reason" instead, if there is one.
const char* rp_last_reason(void);

// options: {"endpoints": ["host:port"], "dial_timeout_ms", "call_timeout_ms", "for_agents": true}. With for_agents it has the
// keepalive that an agent's fence counts on. Null: *out says what is wrong.
// For security (client/options.h): "ca_file", "cert_file", "key_file", "server_name", "insecure_skip_verify", "user", "password", "token", "run".
rp_client* rp_open(const char* options, char** out);
// From any thread: open calls and streams end with CANCELLED, agents stop, and nothing new is begun.
void rp_shutdown(rp_client* client);
// Nobody may be in a function of it; streams, agents and stores of it must have been closed.
void rp_close(rp_client* client);
// The member that calls go to now; "" = none.
char* rp_endpoint(rp_client* client);
// Checks the endpoints. 0: a member answers, with or without a leader. UNAVAILABLE, as soon as a dial of each endpoint has failed:
// *out names each one with its reason. UNIMPLEMENTED: the server is not Rallypoint. timeout_s: 0 = the client's.
int rp_probe(rp_client* client, double timeout_s, char** out);

// One call. timeout_s: 0 = the client's, negative = none; any but 0 is for held calls, which are answered when something happens.
// repeatable: twice is as good as once. key: idempotency key, "" = one of the client's own session, or null. token: 0, or a number of the caller's with which rp_cancel()
// ends the call (CANCELLED).
int rp_call(rp_client* client, const char* method, const char* request, double timeout_s, int repeatable, const char* key, uint64_t token, char** out);
void rp_cancel(rp_client* client, uint64_t token);

// first: null, or the first message.
rp_stream* rp_stream_open(rp_client* client, const char* method, const char* first, char** out);
int rp_stream_send(rp_stream* stream, const char* message, char** out);
// The next message. Negative timeout: for ever. RP_END: the stream is over, *out is {"code", "message"}. It ends with UNAVAILABLE, behind
// the messages that have come, when its member is cut off from the others, and when 16 MiB of them wait: whoever can resume opens another.
int rp_stream_next(rp_stream* stream, double timeout_s, char** out);
// Like rp_stream_next() without a wait, for a caller that can be interrupted before it has stored the result. Returns the message
// with this index, counted from 0, and drops the earlier ones. The same call returns the same message again.
int rp_stream_read(rp_stream* stream, uint64_t index, char** out);
// Whoever waits in rp_stream_next() gets RP_END at once.
void rp_stream_cancel(rp_stream* stream);
// The same, because an answer that was due has not come: what begins next goes to another member.
void rp_stream_give_up(rp_stream* stream);
void rp_stream_close(rp_stream* stream);
// Waits like rp_stream_next(), but takes nothing. Returns 0 if a message or the end is ready, and RP_TIMEOUT otherwise.
int rp_stream_wait(rp_stream* stream, double timeout_s);

// The next three functions do not wait. Each returns a stream that only receives, or null with the cause in *out.
//
// Starts a call like rp_call(). The stream has the answer as its only message, or ends with the error. Closing it cancels the call.
rp_stream* rp_call_start(rp_client* client, const char* method, const char* request, double timeout_s, int repeatable, const char* key, char** out);
// Starts a watch that resumes by itself (client/watch.h). request: a WatchCreateRequest. The messages are WatchResponses with whole
// revisions, and header.revision says up to where the events are complete. Before the one with "created", a message may say in
// "cancel_reason" why the watch has not started yet. A compaction ends the stream with OUT_OF_RANGE.
rp_stream* rp_watch_start(rp_client* client, const char* request, char** out);
// Renews a lease until the stream is closed (client/lease.h). age_s: the time since its grant was sent. The stream has no messages
// and ends when the lease is lost.
rp_stream* rp_lease_keep(rp_client* client, int64_t id, double ttl_s, double age_s, char** out);
// The seconds for which the lease of this stream is certain to live; 0 = it is lost. A forked child may call this too.
double rp_lease_seconds_left(rp_stream* stream);

// A poller lets an event loop wait for any number of streams with one file descriptor. Null: *out has the cause.
rp_poller* rp_poller_open(char** out);
// The descriptor is readable while rp_poller_take() has a tag.
int rp_poller_descriptor(rp_poller* poller);
// Reports `tag` once, as soon as the stream has a message or has ended. It replaces an earlier tag of this stream.
void rp_poller_arm(rp_poller* poller, rp_stream* stream, uint64_t tag);
// Moves up to `capacity` reported tags into `tags`, and returns their number.
int rp_poller_take(rp_poller* poller, uint64_t* tags, int capacity);
void rp_poller_close(rp_poller* poller);

// An agent of a run (client/rendezvous_client.h). settings: {"run", "node": {...}, "config": {...}, "job_key", "dialect",
// "take_over", "members", "fenced", "resumable", "notes", "agrees_on_saves", "facts", "max_rounds_without_step"};
// node, config and facts as in rendezvous.proto; an incarnation of 0 is replaced by a random one.
// "command_key", "sort_name" and "runs_with_peers" are passed on in the JoinRequest.
// node may also have "host", by which a drain finds the agent; it defaults to the name of this machine.
rp_agent* rp_agent_open(rp_client* client, const char* settings, char** out);
void rp_agent_join(rp_agent* agent, double timeout_s);
// The next piece of news: {"what": "joined"|"refused"|"newcomers"|"broken"|"closed"|"lost", "text", "culprit", "count", "deferred",
// "by_server", "code", "round": JoinResponse (of joined)}.
// A resumable agent that cannot reach the cluster gets "suspended" instead of "lost" and must freeze its workers at once. They may
// continue after "resumed". After "lost", "broken" or "closed" they must be ended.
// With "agrees_on_saves" it also gets "save", and must answer with Rendezvous/Agree for the save with the number "count".
// With "notes" it also gets "note", whose "text" is a line for the log.
int rp_agent_next(rp_agent* agent, double timeout_s, char** out);
// action: leave {"reason", "finished"}, fail {"reason"}, promise {"for_ms", "reason"}, health {"healthy", "reason", "valid_ms"},
// close {"reason", "succeeded"}, reopen {}, describe {}, stop {}. *out: RunResponse as JSON, or the error.
int rp_agent_do(rp_agent* agent, const char* action, const char* arguments, double timeout_s, char** out);
// Says nothing to the cluster. Whoever waits in rp_agent_next() must have come back (rp_agent_do "stop" ends it).
void rp_agent_close(rp_agent* agent);

// A TCPStore port on loopback in front of a run's worker store (client/tcpstore_proxy.h). port 0 = a free one.
rp_store* rp_store_listen(rp_client* client, const char* run, int port, char** out);
// The same on `host`: "" = loopback, "*" = all addresses of this machine, or one IP address.
rp_store* rp_store_listen_on(rp_client* client, const char* run, const char* host, int port, char** out);
// The same with settings: {"run", "host", "port"}, and for TLS either {"cert_file", "key_file", "ca_file"}, {"psk"} or {"psk_file"}.
// With "keep": true, what the clients write to attempt 0 stays until it is cleared.
// With "knock_secret", it serves only machines that have knocked with that text (client/store/port_guard.h).
rp_store* rp_store_open(rp_client* client, const char* settings, char** out);
// Why the port has ended connections of workers since the last call, one reason a line; "" = it has not. The protocol has no
// errors, so the caller should log them. It does not wait. At most 16 different reasons are kept.
char* rp_store_errors(rp_store* store);
// Takes the same errors as JSON: [{"message", "reason"}]. The reason "ATTEMPT_OVER" is normal during a restart.
char* rp_store_refusals(rp_store* store);
int rp_store_port(rp_store* store);
void rp_store_begin(rp_store* store, uint64_t attempt);
// Before rp_store_begin(): the port removes the "/" that torch's client puts before each key, and adds it to listed keys.
void rp_store_use_bare_keys(rp_store* store);
// After rp_store_begin(): later connections lead to this port on loopback instead of the cluster's store.
void rp_store_forward(rp_store* store, int port);
void rp_store_end(rp_store* store);
void rp_store_close(rp_store* store);

// torchft's Lighthouse on a port of 127.0.0.1 (client/lighthouse/lighthouse_port.h). settings: {"job", "settings": LighthouseSettings, "port"}.
// Port 0 = a free one. Close it before its client.
rp_lighthouse* rp_lighthouse_open(rp_client* client, const char* settings, char** out);
int rp_lighthouse_port(rp_lighthouse* lighthouse);
void rp_lighthouse_close(rp_lighthouse* lighthouse);

#ifdef __cplusplus
}
#endif
