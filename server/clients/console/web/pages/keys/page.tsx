// Keys, locks, leases, the space that keys take, and quotas. Each tab has a verdict of its own.
import { choose, useRoute } from "../../state/route";
import { KeyBrowser } from "./browser";
import { LeaseList, LockList } from "./locks";
import { QuotaList } from "./quotas";
import { SpaceList } from "./space";

const kTabs = { keys: KeyBrowser, locks: LockList, leases: LeaseList, space: SpaceList, quotas: QuotaList };

export function KeysPage() {
  const Tab = kTabs[choose(useRoute().parameters.tab, ["keys", "locks", "leases", "space", "quotas"])];
  return <Tab />;
}
