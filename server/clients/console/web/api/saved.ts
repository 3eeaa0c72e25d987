// A saved report has the answers of a member in its own file (client/cli/job_report.h). This module stands in for that
// member: it filters, sorts and pages the saved lists as the calls of rendezvous/job_status.proto do.

/** The JSON of the gateway, which omits zeros. */
type Json = Record<string, unknown>;
type Part = "detail" | "rounds" | "events" | "nodes" | "map" | "ranks" | "barriers" | "params" | "series";
type Report = Record<Part, Json> & { cause: string; diagnoses: Json[] };

const kDefaultRows = 50;

const source = document.getElementById("report")?.textContent;
const report: Report | undefined = source ? JSON.parse(source) : undefined;

/** Undefined in the console of a member. `cause` is empty unless the job has ended without success. */
export const saved = report && {
  job: String((report.detail.summary as Json).id),
  cause: report.cause,
  wallUs: Number((report.detail.time as Json).wall_us),
};

const rowsOf = (list: unknown) => (list ?? []) as Json[];
const textsOf = (list: unknown) => (list ?? []) as string[];
const numberOf = (value: unknown) => Number(value ?? 0);

function isInRack(row: Json, request: Json): boolean {
  return textsOf(request.topology).every((label, index) => textsOf(row.topology)[index] === label);
}

/** The token of a page is the index of its first row. */
function page(answer: Json, field: string, request: Json, rows = rowsOf(answer[field])): Json {
  const from = Number(request.page) || numberOf(request.skip);
  const to = from + (numberOf(request.limit) || kDefaultRows);
  // A list that was cut when it was saved keeps its count, unless it is filtered.
  const matches = rows.length === rowsOf(answer[field]).length ? answer.matches : rows.length;
  return { ...answer, [field]: rows.slice(from, to), matches, next_page: to < rows.length ? String(to) : "" };
}

function nodes({ nodes: answer }: Report, request: Json): Json {
  const search = String(request.search ?? "").toLowerCase();
  const conditions = textsOf(request.conditions);
  const rows = rowsOf(answer.nodes).filter(
    (node) =>
      isInRack(node, request) &&
      (conditions.length === 0 || conditions.includes(String(node.condition))) &&
      [String(node.name), ...textsOf(node.topology)].some((text) => text.toLowerCase().includes(search)),
  );
  // A node without a rank or a step comes last in both directions.
  const last = request.reverse ? -Number.MAX_VALUE : Number.MAX_VALUE;
  const key = {
    RANK: (node: Json) => (node.workers ? numberOf(node.group_rank) : last),
    STEP: (node: Json) => (node.reporting ? numberOf(node.step) : last),
    FAILURES: (node: Json) => -numberOf(node.failures),
  }[String(request.order)];
  if (key || request.by_name) rows.sort((a, b) => (String(a.name) < String(b.name) ? -1 : 1));
  if (key) rows.sort((a, b) => key(a) - key(b));
  return page(answer, "nodes", request, request.reverse ? rows.reverse() : rows);
}

function ranks({ ranks: answer }: Report, request: Json): Json {
  const rows = rowsOf(answer.ranks).filter((rank) => !request.node || rank.node === request.node);
  if (request.by_rank) rows.sort((a, b) => numberOf(a.rank) - numberOf(b.rank));
  return page(answer, "ranks", request, rows);
}

function map({ map: answer }: Report, request: Json): Json {
  if (textsOf(request.topology).length === 0) return answer;
  const groups = rowsOf(answer.groups).filter((group) => isInRack(group, request));
  return { groups, nodes: groups.reduce((sum, group) => sum + numberOf(group.nodes), 0) };
}

function events({ events: answer }: Report, { before, round }: Json): Json {
  const rows = rowsOf(answer.events).filter(
    (event) => (!before || numberOf(event.number) < Number(before)) && (!round || event.round === round),
  );
  return { events: rows.slice(0, kDefaultRows), more: rows.length > kDefaultRows };
}

function detail({ detail: answer, diagnoses }: Report, { diagnosis_round: round }: Json): Json {
  return round ? { ...answer, diagnosis: diagnoses.find((diagnosis) => numberOf(diagnosis.round) === round) } : answer;
}

const kCalls: Record<string, (report: Report, request: Json) => Json> = {
  "jobs/detail": detail,
  "jobs/nodes": nodes,
  "jobs/ranks": ranks,
  "jobs/map": map,
  "jobs/history": events,
  "jobs/rounds": ({ rounds }, request) => page(rounds, "rounds", request),
  "jobs/barriers": ({ barriers }, request) => page(barriers, "barriers", request),
  "jobs/param/page": ({ params }, request) => page(params, "params", request),
  "series/read": ({ series }) => series,
};

/** Returns undefined if the report has no answer to that call. */
export function savedAnswer(path: string, request: object): Json | undefined {
  return report && kCalls[path.replace("/rallypoint/v1/", "")]?.(report, request as Json);
}
