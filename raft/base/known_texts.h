// The only C++ code that decides by the words of a message. Everything else decides by a Reason.
//
// Three sources have only a text: etcd, members of release 0.3.0 and older, and replicated records. A pattern
// covers its text from the first word on, so a key or a name that is quoted in another sentence does not
// match. The sentences are fixed, because released programs read them too. tests/process/api/test_reasons.py
// and tests/server/released_sentences_test.cc pin them. All functions are pure.
#pragma once

#include <string>
#include <string_view>

#include "raft/base/status.h"

namespace rallypoint::known_texts {

// ---- Errors

/// Makes a Status of an error that was received or stored. The text counts only if `reason` is empty.
Status received_error(Code code, std::string text, std::string_view reason = {});
/// Reads WatchResponse.cancel_reason, which is the message of the result. An unknown text is kCancelled.
Status watch_refusal(const std::string& cancel_reason);
/// True if the error has a text of etcd's API.
bool is_etcd_error(const Status& status);
/// True if the text begins with the name of a server, so that neither a proxy nor the client has made it.
bool names_server(const Status& status);
/// True for the HTTP/1 body with which a member refuses a connection at its limit.
bool is_connection_limit(std::string_view body);
/// Returns " needs cluster version 6.0, and this cluster has 5.0" if the text names an RPC, or else nothing.
std::string_view version_needed_by_rpc(std::string_view text);

// ---- Conditions of members

/// The reason of a line of StatusResponse.errors or of a doctor's report. The text counts only if `reason` is
/// empty.
Reason condition(std::string_view text, std::string_view reason = {});
/// The state that such a line shows, of a member that reports no state. kNone if it shows none.
Reason state_in(std::string_view text);

// ---- Texts within one process, which quote no client

/// True for the log lines about slow requests and syncs, which have etcd's words.
bool is_about_slowness(std::string_view log_line);
/// True for a warning about the options that may change the place or the name of a restored member.
bool matters_to_restore(std::string_view warning);

// ---- Replicated records

/// True for the cause of a round that a move has ended after all workers had confirmed their save.
bool is_move_after_save(std::string_view cause);
/// True for the cause of a move after a save that a worker has not confirmed.
bool is_move_after_unconfirmed_save(std::string_view cause);
/// True for the failure of a save that the end of its round has called off.
bool is_end_of_round(std::string_view save_failure);
/// True for the cause of a job that was cancelled without one.
bool is_plain_cancellation(std::string_view cause);

// ---- Replicated rules. Their results enter rows and digests, so even a stricter match needs a new cluster
// version.

/// True if stall_ms has ended a round that hung, in the words of Job::conclude_inquiry().
bool names_stall_limit(std::string_view cause);
/// The agent's text in a cause that Run::fail() has worded. With a reporter, it follows a verdict.
std::string_view worker_error_in(std::string_view cause, const std::string& reporter,
                                 const std::string& culprit);
/// Plug-ins that do not know LeaveRequest.stopped_first give this reason after a signal.
bool is_leave_after_signal(std::string_view reason);

/// Whether the cause of a round's end is an agent that got a signal, and not one that had an error of its
/// own.
bool has_left_after_signal(std::string_view cause);

}  // namespace rallypoint::known_texts
