// Writes a key, reads it, and watches its deletion through the C interface.
#include <stdio.h>
#include <stdlib.h>

#include "rallypoint_c.h"

// JSON carries bytes in base64. These are "greeting" and "hello".
#define KEY "\"key\": \"Z3JlZXRpbmc=\""
#define VALUE "\"value\": \"aGVsbG8=\""

static void fail(const char* what, char* reason) {
  fprintf(stderr, "%s failed: %s\n", what, reason);
  rp_free(reason);
  exit(1);
}

// A read may be repeated. A write gets an idempotency key (""), so that it is executed only once.
static void call(rp_client* client, const char* method, const char* request, int is_read) {
  char* out = NULL;
  if (rp_call(client, method, request, 0, is_read, is_read ? NULL : "", 0, &out) != 0) fail(method, out);
  printf("%s: %s\n", method, out);
  rp_free(out);
}

static void print_next(rp_stream* watch) {
  char* out = NULL;
  const int code = rp_stream_next(watch, 30, &out);
  if (code != 0) fail(code == RP_TIMEOUT ? "waiting for 30 s" : "the watch", out);
  printf("watch: %s\n", out);
  rp_free(out);
}

int main(int argc, char** argv) {
  char options[512];
  snprintf(options, sizeof options, "{\"endpoints\": [\"%s\"]}", argc > 1 ? argv[1] : "127.0.0.1:2379");
  char* out = NULL;
  rp_client* client = rp_open(options, &out);
  if (client == NULL) fail("rp_open", out);
  if (rp_probe(client, 0, &out) != 0) fail("rp_probe", out);
  rp_free(out);

  call(client, "/etcdserverpb.KV/Put", "{" KEY ", " VALUE "}", 0);
  call(client, "/etcdserverpb.KV/Range", "{" KEY "}", 1);

  rp_stream* watch = rp_watch_start(client, "{" KEY "}", &out);
  if (watch == NULL) fail("rp_watch_start", out);
  print_next(watch);  // "created": the watch sees every later change.
  call(client, "/etcdserverpb.KV/DeleteRange", "{" KEY "}", 0);
  print_next(watch);

  rp_stream_close(watch);
  rp_close(client);
  return 0;
}
