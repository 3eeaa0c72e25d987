// The console shows most changes as a command to copy, and does not make them itself.
import { isJobToken, token } from "../api/client";
import { endpoint, useCluster } from "../api/cluster";
import { quote } from "../text/escape";
import { Command } from "./copy";

/** `words` must be quoted already. */
export function RallypointCommand({ words }: { words: string }) {
  const login = isJobToken.get() === "" ? "" : ` --token=${quote(token.get())}`;
  return <Command text={`rallypoint --endpoints=${quote(endpoint(useCluster().data))}${login} ${words}`} />;
}
