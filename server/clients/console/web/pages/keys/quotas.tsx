// How full the quotas of the teams and the limits of the cluster are.
import { usePoll } from "../../api/poll";
import { type Quotas, readQuotas, type Use } from "../../api/quotas";
import { Meter } from "../../charts/small";
import { Loaded, Panel } from "../../components/panel";
import { RallypointCommand } from "../../components/rallypoint_command";
import { Status } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { Verdict } from "../../components/verdict";
import { count, kNone, percent, plural, size } from "../../text/format";
import { KeysPanel } from "./frame";

/** As in `rallypoint doctor`. */
const kNearlyFull = 0.8;

const kClusterResources: Record<string, string> = {
  v3_bytes: "v3 keys",
  leases: "Leases",
  v2_bytes: "v2 keys",
  job_bytes: "Data of open jobs",
  jobs: "Open jobs",
  runs: "Runs",
  store_bytes: "Data of worker stores",
  stores: "Worker stores",
  run_tokens: "Tokens of jobs",
  ended_job_bytes: "Data of ended jobs",
  ended_jobs: "Ended jobs",
  leftover_bytes: "Keys that ended jobs have left",
  lighthouse_bytes: "Quorums of torchft",
  v2_history_bytes: "History of v2 keys",
  kept_answers: "Answers for idempotency keys",
  kept_answer_bytes: "Data of answers for idempotency keys",
  sequence_answers: "Answers for write sequences",
  sequence_answer_bytes: "Data of answers for write sequences",
  leases_per_user: "Leases of one user",
  run_tokens_per_user: "Tokens of one user",
};

type Row = Use & { name: string };

function amount(use: Use, value: number): string {
  return use.resource.endsWith("bytes") ? size(value) : count(value);
}

function share({ used, limit }: Use): number {
  return limit === undefined || used === 0 ? 0 : used / Math.max(limit, 1);
}

function isNearlyFull(use: Use): boolean {
  return !use.drops_oldest && share(use) >= kNearlyFull;
}

function quotaRows({ quotas }: Quotas): Row[] {
  return quotas.flatMap(({ prefix, uses }) =>
    uses
      .filter((use) => use.limit !== undefined || use.used > 0 || use.resource === "bytes")
      .map((use) => ({ ...use, name: prefix || "(all keys)" })),
  );
}

function clusterRows({ cluster }: Quotas): Row[] {
  return cluster.map((use) => ({ ...use, name: kClusterResources[use.resource] ?? use.resource }));
}

function Share({ use }: { use: Use }) {
  const old = use.used === 0 ? 0 : (Math.min(1, share(use)) * use.old_bytes) / use.used;
  return (
    <span className="with-chart long">
      <span>{percent(share(use))}</span>
      <Meter
        parts={[
          ["live", Math.min(1, share(use)) - old],
          ["old-revisions", old],
        ]}
      />
    </span>
  );
}

function stateOf(use: Use) {
  if (use.drops_oldest) return <span className="muted">the oldest go first</span>;
  if (!isNearlyFull(use)) return kNone;
  return <Status tone="warning">{share(use) >= 1 ? "full" : "nearly full"}</Status>;
}

const kUseColumns: Column<Row>[] = [
  { title: "Share", kind: "prose", cell: (use) => (use.limit === undefined ? kNone : <Share use={use} />) },
  { title: "Used", kind: "number", cell: (use) => amount(use, use.used) },
  { title: "Limit", kind: "number", cell: (use) => (use.limit === undefined ? kNone : amount(use, use.limit)) },
  { title: "Old", kind: "number", cell: (use) => (use.old_bytes > 0 ? size(use.old_bytes) : kNone) },
  { title: "State", cell: stateOf },
];

function verdictOf(data: Quotas): string {
  const fullest = (rows: Row[]) => rows.filter(isNearlyFull).sort((a, b) => share(b) - share(a))[0];
  const limit = fullest(clusterRows(data));
  if (limit) return `${limit.name}: the cluster uses ${percent(share(limit))} of its limit.`;
  const quota = fullest(quotaRows(data));
  if (quota) return `${quota.name} uses ${percent(share(quota))} of its quota for ${quota.resource}.`;
  return data.quotas.length === 0
    ? "No quota is set."
    : `${plural(data.quotas.length, "quota has", "quotas have")} room.`;
}

export function QuotaList() {
  const polled = usePoll(readQuotas, {});
  const { data } = polled;
  const isTight = data && [...quotaRows(data), ...clusterRows(data)].some(isNearlyFull);
  return (
    <>
      <Verdict
        title="Quotas"
        tone={!data ? "neutral" : isTight ? "warning" : "good"}
        text={data ? verdictOf(data) : polled.error ? "The quotas cannot be shown." : "Loading…"}
        detail="A quota covers the keys, jobs and worker stores under its prefix. Old revisions count until a compaction."
      />
      <KeysPanel
        tab="quotas"
        tools={
          <>
            <span className="legend swatch live">live</span>
            <span className="legend swatch old-revisions">old revisions</span>
          </>
        }
      >
        <Loaded from={polled}>
          {(quotas) => (
            <Table
              label="Quotas"
              rows={quotaRows(quotas)}
              rowKey={(row) => `${row.resource} ${row.name}`}
              empty="No quota covers your keys."
              columns={[
                { title: "Prefix", kind: "name", cell: (row) => <span className="key">{row.name}</span> },
                { title: "Resource", cell: (row) => row.resource },
                ...kUseColumns,
              ]}
            />
          )}
        </Loaded>
        <div className="panel-foot">
          Root sets one with <RallypointCommand words="quota set PREFIX --bytes 500MB" />
        </div>
      </KeysPanel>
      {data && data.cluster.length > 0 && (
        <Panel title="Limits of the cluster">
          <Table
            label="Limits of the cluster"
            rows={clusterRows(data)}
            rowKey={(row) => row.resource}
            empty=""
            columns={[{ title: "Resource", cell: (row) => row.name }, ...kUseColumns]}
          />
        </Panel>
      )}
    </>
  );
}
