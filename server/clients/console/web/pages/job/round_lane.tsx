// The rounds of a job as one bar: useful time, and between it the lost time with its cause.
import type { Round } from "../../api/jobs";
import { Frame } from "../../charts/plot";
import type { Span } from "../../charts/scale";
import { endWord, kRestartParts, lostText } from "../../components/job_words";
import { go, linkHere, useRoute } from "../../state/route";
import { visible } from "../../text/escape";
import { duration, plural } from "../../text/format";
import { isLost, type Phase } from "./phases";

const kTitles = new Map<string, string>([
  ["launch", "First start"],
  ["useful", "Training"],
  ["unmeasured", "No steps known"],
  ...kRestartParts.map((part) => [part.phase, part.title] as const),
]);

// A restart of seconds must stay visible, and easy to hit, in a job of days.
const kLostPxMin = 2;
const kTargetMarginPx = 6;
const kBarPx = 24;
const kCaptionPx = 18;
const kCharacterPx = 6.2; // An estimate, which decides whether a caption fits.

type Scale = (us: number) => number;

/** The server keeps the sum of a round's pauses, and not their times. */
function RoundBar({ phase, rounds, x, top }: { phase: Phase; rounds: Round[]; x: Scale; top: number }) {
  const width = x(phase.toUs) - x(phase.fromUs);
  const pausedUs = phase.kind === "useful" && rounds.find((round) => round.round === phase.round)?.paused_us;
  const pauses = pausedUs && width > 220 ? `, paused for ${duration(pausedUs / 1000)}` : "";
  return (
    <g className={phase.kind} transform={`translate(${x(phase.fromUs)} ${top})`}>
      <rect className="round" y={0.5} width={width} height={kBarPx - 1} />
      {phase.kind !== "launch" && width > 26 && (
        <text className="round-name" x={width / 2} y={16} textAnchor="middle">
          {width > 70 ? `Round ${phase.round}${pauses}` : phase.round}
        </text>
      )}
    </g>
  );
}

function caption(round: Round | undefined): string[] {
  if (!round) return [];
  const what = `${endWord(round.end)}${round.culprit && `: ${visible(round.culprit)}`}`;
  return round.end === "NOT_ENDED" ? ["no progress"] : [`${what}, ${lostText(round.cost)}`, what, endWord(round.end)];
}

/** The lost time after each round, as a target for a click. A caption gets the longest form that fits. */
function Restarts({ lost, rounds, x, top }: { lost: Phase[]; rounds: Round[]; x: Scale; top: number }) {
  const chosen = Number(useRoute().parameters.round);
  const rightPx = x(Number.POSITIVE_INFINITY);
  let freeFromPx = 0;
  const targets = [...new Set(lost.map((phase) => phase.round))].map((number) => {
    const parts = lost.filter((phase) => phase.round === number);
    const [fromPx, toPx] = [x(parts[0]?.fromUs ?? 0), x(parts[parts.length - 1]?.toUs ?? 0)];
    const margin = toPx - fromPx < 2 * kTargetMarginPx ? kTargetMarginPx : 1;
    const captions = caption(rounds.find((round) => round.round === number));
    const halfOf = (text: string) => (text.length * kCharacterPx) / 2;
    const centerOf = (text: string) => Math.min((fromPx + toPx) / 2, rightPx - halfOf(text));
    const text = captions.find((candidate) => centerOf(candidate) - halfOf(candidate) >= freeFromPx);
    if (text) freeFromPx = centerOf(text) + halfOf(text) + 8;
    const onClick = () => go(linkHere({ round: number === chosen ? undefined : String(number), from: undefined }));
    return (
      // biome-ignore lint/a11y/noStaticElementInteractions: The tab Rounds has the same link for the keyboard.
      <g key={number} className={number === chosen ? "restart chosen" : "restart"} onClick={onClick}>
        <title>{`Round ${number}: ${captions[0] ?? "lost time"}`}</title>
        <rect x={fromPx - margin} width={toPx - fromPx + 2 * margin} y={top - 1} height={kBarPx + 2} rx={2} />
        {text && (
          <text x={centerOf(text)} y={top - 5} textAnchor="middle">
            {text}
          </text>
        )}
      </g>
    );
  });
  return <>{targets}</>;
}

export function RoundLane(props: { phases: Phase[]; rounds: Round[]; span: Span; hasTimes: boolean }) {
  const shown = props.phases.filter((phase) => phase.toUs > props.span.fromUs);
  const lost = shown.filter(isLost);
  const top = lost.length > 0 ? kCaptionPx : 2;
  const broken = new Set(lost.map((phase) => phase.round)).size;
  const label = `Rounds: lost time follows ${plural(broken, "round")} in this time. The tab Rounds has the table.`;

  function draw(x: Scale) {
    const box = ({ fromUs, toUs }: Phase) =>
      `M${x(fromUs)} ${top}h${Math.max(kLostPxMin, x(toUs) - x(fromUs))}v${kBarPx}H${x(fromUs)}Z`;
    const boxes = (kind: string) => lost.flatMap((phase) => (phase.kind === kind ? box(phase) : [])).join("");
    return (
      <>
        {shown.map(
          (phase) =>
            !isLost(phase) && <RoundBar key={phase.fromUs} phase={phase} rounds={props.rounds} x={x} top={top} />,
        )}
        {kRestartParts.map(({ phase }) => (
          <path key={phase} className={phase} d={boxes(phase)} />
        ))}
        <Restarts lost={lost} rounds={props.rounds} x={x} top={top} />
      </>
    );
  }

  const kinds = [...kTitles].filter(([kind]) => shown.some((phase) => phase.kind === kind));
  return (
    <div className="plot">
      <div className="plot-head">
        <h3>Rounds</h3>
        {kinds.map(([kind, title]) => (
          <span key={kind} className={`legend swatch ${kind}`}>
            {title}
          </span>
        ))}
      </div>
      <Frame label={label} heightPx={top + kBarPx + 3} hasTimes={props.hasTimes}>
        {draw}
      </Frame>
    </div>
  );
}
