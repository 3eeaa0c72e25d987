// The time series of the answering member (rendezvous/series.proto). NaN is a gap.
import { call } from "./client";
import { type Decoded, list, message, number } from "./wire";

const values = list(number);

const series = message({
  wall_us: number,
  start_wall_us: number,
  interval_s: number,
  member_start_wall_us: number,
  jobs: list(
    message({
      lowest_step: values,
      median_step: values,
      highest_step: values,
      lowest_rate: values,
      median_rate: values,
      highest_rate: values,
    }),
  ),
  member: message({
    requests_per_s: values,
    latency_p50_ms: values,
    latency_p99_ms: values,
    fsync_p50_ms: values,
    fsync_p99_ms: values,
    live_bytes: values,
    old_bytes: values,
    elections: values,
  }),
});
export type Series = Decoded<typeof series>;

export function readSeries(request: {
  jobs?: string[];
  member?: boolean;
  window_s: number;
  end_age_s?: number;
  points_max: number;
  rates_only?: boolean;
}) {
  return call("/rallypoint/v1/series/read", request, series);
}
