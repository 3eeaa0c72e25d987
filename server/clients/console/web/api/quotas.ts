// Quotas for prefixes and the limits of the cluster, with their use (rendezvous/quota.proto).
import { callWithLeader } from "./cluster";
import { type Decoded, flag, list, message, number, optional, text } from "./wire";

const use = message({ resource: text, used: number, limit: optional(number), old_bytes: number, drops_oldest: flag });
export type Use = Decoded<typeof use>;

const quotas = message({ quotas: list(message({ prefix: text, uses: list(use) })), cluster: list(use) });
export type Quotas = Decoded<typeof quotas>;

export function readQuotas(request: object) {
  return callWithLeader("/rallypoint/v1/quotas/list", request, quotas);
}
