// The nodes that get no seat in any job (rendezvous/drain.proto).
import { callWithLeader } from "./cluster";
import { type Decoded, flag, list, message, name, number, text } from "./wire";

const drain = message({ node: name, reason: text, wall_us: number });
export type Drain = Decoded<typeof drain>;

const drains = message({ drains: list(drain), more: flag });
export type Drains = Decoded<typeof drains>;

/** At most 1,000, by name. */
export function readDrains(request: { after?: string }) {
  return callWithLeader("/rallypoint/v1/drains/list", request, drains);
}

/** A list begins after a name, so this one begins after the node's name without its last character. */
export async function readDrainOf(node: string): Promise<Drains> {
  const { drains } = await readDrains({ after: [...node].slice(0, -1).join("") });
  return { drains: drains.filter((drain) => drain.node === node), more: false };
}
