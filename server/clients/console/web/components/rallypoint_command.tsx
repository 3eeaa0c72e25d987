// The console shows most changes as a command to copy, and does not make them itself.
import { endpoint, useCluster } from "../api/cluster";
import { quote } from "../text/escape";
import { Command } from "./copy";

/** `words` must be quoted already. */
export function RallypointCommand({ words }: { words: string }) {
  return <Command text={`rallypoint --endpoints=${quote(endpoint(useCluster().data))} ${words}`} />;
}
