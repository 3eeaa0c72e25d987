// A point in time, in the form that the user has chosen.
import { timeChoice } from "../state/preferences";
import { useStore } from "../state/store";
import { ago, dateAndTime, kNone } from "../text/format";

/** Both times are wall times of the server, so a wrong clock in the browser has no effect. */
export function Time({ us, nowUs }: { us: number; nowUs: number }) {
  const choice = useStore(timeChoice);
  if (us === 0) return <>{kNone}</>;
  const ms = us / 1000;
  const exact = choice === "utc" ? `${dateAndTime(ms, true)} UTC` : dateAndTime(ms, false);
  const relative = ago((nowUs - us) / 1000);
  return (
    <time dateTime={new Date(ms).toISOString()} title={choice === "relative" ? exact : relative}>
      {choice === "relative" ? relative : exact}
    </time>
  );
}
