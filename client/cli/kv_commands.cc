// get, put, del, compact.
#include "client/cli/command.h"
#include "client/cli/kv_requests.h"
#include "client/cli/options.h"
#include "client/cli/terminal.h"
#include "client/cli/text.h"

namespace rallypoint::client::cli {
namespace {

Outcome bad_request(const Status& status) { return {status.code() == Code::kUnimplemented ? kExitBadFeature : kExitBadArguments, status.message(), {}}; }

Run declare_get(CLI::App& app) {
  const auto options = std::make_shared<GetOptions>();
  declare_options(app, *options);
  return [options](Context& c) -> Outcome {
    auto request = get_request(*options, c.arguments);
    if (!request.is_ok()) return bad_request(request.status());
    if (options->value_only && !c.printer.is_simple()) return Outcome::bad_arguments("print-value-only is only for `--write-out=simple`");
    auto response = c.session().call(kRange, *request);
    if (!response.is_ok()) return c.failed(response.status());
    c.printer.value_only = options->value_only;
    c.printer.count_only = options->count_only;
    return printed(c.printer.get(*response));
  };
}

Run declare_put(CLI::App& app) {
  const auto options = std::make_shared<PutOptions>();
  declare_options(app, *options);
  return [options](Context& c) -> Outcome {
    if (c.arguments.size() == 1 && !options->ignore_value) {
      auto value = read_to_end(c.in, kRequestInputBytesMax, "the value on the standard input");
      if (c.in.bad()) return {kExitIo, value.status().message(), {}};
      if (!value.is_ok()) return {kExitError, value.status().message(), "No member takes so much. Store the file elsewhere, and put its path."};
      c.arguments.push_back(std::move(*value));
    }
    auto request = put_request(*options, c.arguments);
    if (!request.is_ok()) return bad_request(request.status());
    auto response = c.session().call(kPut, *request);
    return response.is_ok() ? printed(c.printer.put(*response)) : c.failed(response.status());
  };
}

Run declare_del(CLI::App& app) {
  const auto options = std::make_shared<DelOptions>();
  declare_options(app, *options);
  return [options](Context& c) -> Outcome {
    auto request = del_request(*options, c.arguments);
    if (!request.is_ok()) return bad_request(request.status());
    auto response = c.session().call(kDeleteRange, *request);
    return response.is_ok() ? printed(c.printer.del(*response)) : c.failed(response.status());
  };
}

Run declare_compact(CLI::App& app) {
  const auto physical = std::make_shared<bool>(false);
  app.add_flag("--physical", *physical, "Wait until the old versions are removed from the disk.");
  return [physical](Context& c) -> Outcome {
    if (c.arguments.size() != 1) return Outcome::bad_arguments("compaction command needs 1 argument", "`rallypoint get anything -w json` shows the current revision.");
    const auto revision = to_int64(c.arguments[0]);
    if (!revision) return {kExitError, "\"" + c.arguments[0] + "\" is not a revision; write a whole number", "`rallypoint get anything -w json` shows the current revision."};
    etcdserverpb::CompactionRequest request;
    request.set_revision(*revision);
    request.set_physical(*physical);
    CallOptions options;
    if (*physical) options.timeout = Duration::micros(-1);
    auto response = c.session().call(kCompact, request, options);
    if (!response.is_ok()) return c.failed(response.status());
    c.out << "compacted revision " << *revision << '\n';
    return {};
  };
}

}  // namespace

std::vector<Command> kv_commands() {
  return {
      {"get", "<key> [range_end]", "Gets a key or a range of keys.",
       "A range includes <key> and excludes range_end. Each key and each value is printed on its own line.",
       "rallypoint get greeting\n"
       "rallypoint get --prefix jobs/ --keys-only\n"
       "rallypoint get --prefix '' --count-only          # how many keys there are\n"
       "rallypoint get greeting --rev=3 -w json          # an older version\n"
       "rallypoint get --from-key m --limit=10 --sort-by=MODIFY --order=DESCEND",
       declare_get},
      {"put", "<key> <value>", "Sets a key.", "A missing value is read from the standard input. A value that begins with a dash must follow --.",
       "rallypoint put greeting hello\n"
       "rallypoint put config < config.json\n"
       "rallypoint put -- offset -5\n"
       "rallypoint put node/7 alive --lease=32695410dcc0ca06",
       declare_put},
      {"del", "<key> [range_end]", "Deletes a key or a range of keys.", "Prints the number of deleted keys.",
       "rallypoint del greeting\n"
       "rallypoint del --prefix jobs/ --prev-kv\n"
       "rallypoint del a m                                # includes a, excludes m",
       declare_del},
      {"compact", "<revision>", "Discards the history before a revision.", "The current value of every key is kept.",
       "rallypoint compact 1200\n"
       "rallypoint compact 1200 --physical",
       declare_compact, "Cluster"},
  };
}

}  // namespace rallypoint::client::cli
