// The load on the answering member over time.
import { usePoll } from "../../api/poll";
import { readSeries, type Series } from "../../api/series";
import { type Line, Plot, TimeAxis } from "../../charts/plot";
import { Choices } from "../../components/controls";
import { Loaded, Panel } from "../../components/panel";
import { choose, useRoute } from "../../state/route";

const kWindowsS = { "5min": 300, "1h": 3600, "24h": 86_400 };
const kPoints = 120;

async function readWindow(window_s: number) {
  return { window_s, series: await readSeries({ member: true, window_s, points_max: kPoints }) };
}

function quantiles(median: number[], p99: number[]): Line[] {
  return [
    { title: "median", values: median, look: "first" },
    { title: "p99", values: p99, look: "second" },
  ];
}

function Plots({ series, window_s }: { series: Series; window_s: number }) {
  const { member } = series;
  const used = member.live_bytes.map((live, index) => live + (member.old_bytes[index] ?? 0));
  return (
    <div className="plots grid-of-plots">
      <TimeAxis span={{ fromUs: series.wall_us - window_s * 1e6, toUs: series.wall_us }}>
        <Plot
          title="Requests per second"
          series={series}
          lines={[{ title: "all", values: member.requests_per_s, look: "first" }]}
        />
        <Plot
          title="Latency of writes, ms"
          series={series}
          lines={quantiles(member.latency_p50_ms, member.latency_p99_ms)}
        />
        <Plot title="Fsync, ms" series={series} lines={quantiles(member.fsync_p50_ms, member.fsync_p99_ms)} />
        <Plot
          title="Quota used"
          kind="bytes"
          series={series}
          lines={[
            { title: "live", values: member.live_bytes, look: "first" },
            { title: "with old revisions", values: used, look: "second" },
          ]}
        />
        <Plot
          title="Elections"
          kind="whole"
          series={series}
          lines={[{ title: "new leaders", values: member.elections, look: "bars" }]}
        />
      </TimeAxis>
    </div>
  );
}

export function MemberPlots({ member }: { member: string }) {
  const range = choose(useRoute().parameters.range, ["5min", "1h", "24h"]);
  const polled = usePoll(readWindow, kWindowsS[range], range === "5min" ? 0 : 10_000);
  const choices = [
    { value: "5min", title: "5 min" },
    { value: "1h", title: "1 h" },
    { value: "24h", title: "24 h" },
  ];
  return (
    <Panel
      title="Load"
      note={`Measured by ${member} since its last start.`}
      tools={<Choices label="Time" parameter="range" chosen={range} choices={choices} />}
    >
      <Loaded from={polled}>{(data) => <Plots {...data} />}</Loaded>
    </Panel>
  );
}
