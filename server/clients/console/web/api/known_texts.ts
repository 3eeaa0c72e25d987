// The only code of the console that decides by the words of a message. During an upgrade, a proxy may pass a call to an
// older member, which sends no reason. The names are those of raft/base/reason.h.
const kReasons = new Map([
  ["etcdserver: user name is empty", "USER_EMPTY"],
  ["etcdserver: authentication is not enabled", "AUTH_NOT_ENABLED"],
  ["etcdserver: authentication failed, invalid user ID or password", "AUTH_FAILED"],
]);

/** Returns "" unless the whole text is known. */
export function reasonOfText(text: string): string {
  return kReasons.get(text) ?? "";
}
