// txn.
#include <string>

#include "client/cli/command.h"
#include "client/cli/request_line.h"
#include "client/cli/terminal.h"
#include "client/cli/txn_text.h"

namespace rallypoint::client::cli {
namespace {

/// No member takes more operations in a list (--max-txn-ops).
constexpr size_t kTxnPartLinesMax = 100'000;

/// Gives the lines up to an empty one to `take`. OutOfRange: the input ended before. It reads them all first,
/// because parsing is too slow to reach a limit quickly. `bytes_left` is shared by the three parts.
Status read_part(Context& c, size_t& bytes_left, const std::function<Status(const std::string&)>& take) {
  Words lines;
  while (true) {
    std::optional<std::string> line = read_line(c.in, bytes_left);
    if (!line) return Status::invalid_argument("the transaction is larger than 32MiB, which no member takes");
    bytes_left -= line->size();
    if (!c.in.good() || trimmed_line(*line).empty()) break;
    if (lines.size() == kTxnPartLinesMax)
      return Status::invalid_argument("a part of the transaction has more than 100000 lines, which no member takes");
    lines.push_back(std::move(*line));
  }
  for (const std::string& line : lines) {
    if (has_typographic_quote(line))
      c.err << "Warning: typographic quotes are a part of the key or value in " << trimmed_line(line)
            << "; write \" for a quote, or put the whole word in \" if they are meant.\n";
    RALLY_RETURN_IF_ERROR(take(line));
  }
  return c.in.good() ? Status::ok() : Status(Code::kOutOfRange, "EOF");
}

Run declare_txn(CLI::App& app) {
  const auto interactive = std::make_shared<bool>(false);
  app.add_flag("-i,--interactive", *interactive, "Print a prompt before each part.");
  return [interactive](Context& c) -> Outcome {
    if (!c.arguments.empty()) return Outcome::bad_arguments("txn command does not accept argument", "The transaction comes from the standard input.");
    const auto ask = [&](const char* what) {
      if (*interactive) c.out << what << '\n' << std::flush;
    };
    etcdserverpb::TxnRequest request;
    const auto requests = [](auto* to) {
      return [to](const std::string& line) {
        auto op = parse_request(line);
        if (op.is_ok()) *to->Add() = std::move(*op);
        return op.status();
      };
    };
    size_t bytes_left = kRequestInputBytesMax;
    ask("compares:");
    Status status = read_part(c, bytes_left, [&](const std::string& line) {
      auto compare = parse_compare(line);
      if (compare.is_ok()) *request.add_compare() = std::move(*compare);
      return compare.status();
    });
    if (status.is_ok()) ask("success requests (get, put, del):"), status = read_part(c, bytes_left, requests(request.mutable_success()));
    if (status.is_ok()) ask("failure requests (get, put, del):"), status = read_part(c, bytes_left, requests(request.mutable_failure()));
    if (status.code() == Code::kOutOfRange)
      return {kExitInvalidInput, "EOF", "Each of the three parts (compares, requests if they hold, requests if not) ends with an empty line, the last one too."};
    if (!status.is_ok()) return {kExitInvalidInput, status.message(), {}};
    auto response = c.session().call(kTxn, request);
    return response.is_ok() ? printed(c.printer.txn(*response)) : c.failed(response.status());
  };
}

}  // namespace

std::vector<Command> txn_commands() {
  return {{"txn", "", "Runs a conditional transaction.",
           "Reads three parts from the standard input, each of which ends with an empty line:\n"
           "  1. Comparisons of the form target(\"key\") op \"value\".\n"
           "     Targets: version, create, mod, value, lease. Operators: = != < >\n"
           "  2. The get, put and del requests to run if all comparisons are true.\n"
           "  3. The requests to run otherwise.\n"
           "A word that begins with a double quote is a Go string, and one in single quotes has no escapes. "
           "Other words are taken as they are, so JSON keeps its quotes. But an option, a word that goes on after its "
           "closing quote, and quotes that hold white space are read as in a shell: --lease=\"7b\", \"app/\"old, app/\"a b\".\n"
           "The requests are applied atomically. Prints SUCCESS or FAILURE and each response.",
           "# Create the key unless it exists.\n"
           "printf 'create(\"lock\") = \"0\"\\n\\nput lock me\\n\\nget lock\\n\\n' | rallypoint txn\n"
           "rallypoint txn -i",
           declare_txn}};
}

}  // namespace rallypoint::client::cli
