// Keeps the data of the mounted components fresh. One loop refreshes all of them in turn, waits two seconds, and begins
// again. It rests while the tab is hidden, the user has paused it, or the login form is shown.
import { useEffect, useRef, useState } from "react";
import { Store } from "../state/store";
import { type ApiError, asApiError, kCode, loginReason, NoLeaderError } from "./client";

const kIntervalMs = 2000;

interface Subscription {
  refresh(): Promise<ApiError | undefined>;
  isDue(): boolean;
}

export const isPaused = new Store(false);
export const isHidden = new Store(document.hidden);
/** When all data was last fresh, by the browser's clock, and what has prevented that since. */
export const freshness = new Store<{ atMs?: number; outage?: ApiError }>({});

const subscriptions = new Set<Subscription>();
let timer: number | undefined;
let isRefreshing = false;

function isResting(): boolean {
  return isHidden.get() || isPaused.get() || loginReason.get() !== undefined;
}

async function refreshDue(): Promise<void> {
  if (isRefreshing || isResting()) return;
  clearTimeout(timer);
  isRefreshing = true;
  let outage: ApiError | undefined;
  for (const subscription of [...subscriptions]) {
    if (isResting() || outage?.isFromMember === false) break;
    if (!subscriptions.has(subscription) || !subscription.isDue()) continue;
    const error = await subscription.refresh();
    if (error?.isOutage && !(error instanceof NoLeaderError)) outage = error;
    if (outage) freshness.set({ atMs: freshness.get().atMs, outage });
  }
  if (!outage && !isResting()) freshness.set({ atMs: Date.now() });
  isRefreshing = false;
  timer = setTimeout(refreshDue, kIntervalMs);
}

export function startPolling(): void {
  document.addEventListener("visibilitychange", () => isHidden.set(document.hidden));
  for (const store of [isHidden, isPaused, loginReason]) store.subscribe(refreshDue);
  timer = setTimeout(refreshDue, kIntervalMs);
}

/** Shows the effect of a change at once, also while the refresh is paused. */
export function refreshAll(): void {
  for (const subscription of subscriptions) void subscription.refresh();
}

export interface Polled<Value> {
  /** The newest answer. It stays through an outage, and until the answer to changed arguments is there. */
  data?: Value;
  /** The arguments that `data` belongs to, as a string. */
  view?: string;
  error?: ApiError;
}

/** For `everyMs`: the answer cannot change, so only a failed request is repeated. */
export const kOnce = Number.POSITIVE_INFINITY;

/** Calls `load(request)` at once and with each refresh, but at most every `everyMs`. An undefined request loads nothing. */
export function usePoll<Request, Value>(
  load: (request: Request) => Promise<Value>,
  request: Request | undefined,
  everyMs = 0,
): Polled<Value> {
  const [polled, setPolled] = useState<Polled<Value>>({});
  const view = JSON.stringify(request);
  const latest = useRef({ load, request });
  latest.current = { load, request };

  useEffect(() => {
    const { request } = latest.current;
    if (request === undefined) return;
    let dueMs = kOnce;
    const subscription: Subscription = {
      isDue: () => performance.now() >= dueMs,
      async refresh() {
        dueMs = kOnce;
        try {
          const data = await latest.current.load(request);
          dueMs = performance.now() + everyMs;
          if (subscriptions.has(subscription)) setPolled({ data, view });
          if (freshness.get().atMs === undefined) freshness.set({ atMs: Date.now() });
          return undefined;
        } catch (thrown) {
          const error = asApiError(thrown);
          const passes = error.isOutage || error.code === kCode.unauthenticated;
          dueMs = performance.now() + (passes ? 0 : Math.min(everyMs, 10 * kIntervalMs));
          if (subscriptions.has(subscription))
            setPolled((old) => (passes && old.view === view ? { ...old, error } : { error }));
          return error;
        }
      },
    };
    subscriptions.add(subscription);
    void subscription.refresh();
    return () => void subscriptions.delete(subscription);
  }, [view, everyMs]);

  return view === undefined ? {} : polled;
}
