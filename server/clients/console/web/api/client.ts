// Sends requests to the member that served the page. Browsers share six connections among all tabs, so a tab sends one
// request at a time. All URLs are relative, so the console works below any path of a proxy.
import { remembered, Store } from "../state/store";
import { visible } from "../text/escape";
import { reasonOfText } from "./known_texts";
import { saved, savedAnswer } from "./saved";
import { type Decoder, message, name } from "./wire";

/** gRPC's codes, as far as the console tells them apart. */
export const kCode = {
  unknown: 2,
  deadlineExceeded: 4,
  notFound: 5,
  permissionDenied: 7,
  outOfRange: 11,
  unavailable: 14,
  unauthenticated: 16,
} as const;

// The server gives up first, so that its own explanation arrives.
const kServerTimeout = "4S";
const kTimeoutMs = 10_000;

/** The calls of the service JobStatus. Without a leader, the member answers them from the state that it has. */
const kJobStatusPath =
  /^\/rallypoint\/v1\/(jobs\/(summaries|detail|rounds|nodes|map|ranks|barriers|param\/page)|nodes\/(blamed|incidents))$/;

export class ApiError extends Error {
  constructor(
    readonly code: number,
    text: string,
    /** False if nothing came from the member itself. */
    readonly isFromMember = true,
    /** A name of raft/base/reason.h, or "". */
    readonly reason = "",
  ) {
    super(visible(text.replace(/^etcdserver: /, "")));
  }

  /** The member or the cluster is away. The same request may succeed later. */
  get isOutage(): boolean {
    return this.code === kCode.unavailable || this.code === kCode.deadlineExceeded;
  }
}

/** The call was not sent, because it needs a leader and there is none. Other calls still work. */
export class NoLeaderError extends ApiError {
  constructor() {
    super(kCode.unavailable, "it needs a leader, and the cluster has none");
  }
}

export function asApiError(error: unknown): ApiError {
  return error instanceof ApiError ? error : new ApiError(kCode.unknown, String(error));
}

export const token = remembered("sessionStorage", "token", "");
/** Why the login form is shown, if it is. */
export const loginReason = new Store<"required" | "expired" | "chosen" | "job" | undefined>(undefined);
/** True if the token is that of an embedded job. Commands need it too. */
export const isJobToken = remembered("sessionStorage", "isJobToken", "");

export function takeJobToken(text: string): void {
  token.set(text);
  isJobToken.set("true");
  loginReason.set(undefined);
}

export function credentials(): Record<string, string> {
  return token.get() === "" ? {} : { Authorization: token.get() };
}

export interface Answer {
  status: number;
  json: unknown;
  sentReason: string | null;
}

let lastInQueue: Promise<unknown> = Promise.resolve();

/** Rejects only if the member gave no answer. The queue is bounded, because each caller waits for its request. */
export function send(path: string, init: RequestInit): Promise<Answer> {
  const answer = lastInQueue.then(() => exchange(path, init));
  lastInQueue = answer.catch(() => undefined);
  return answer;
}

async function exchange(path: string, init: RequestInit): Promise<Answer> {
  const abort = new AbortController();
  const timer = setTimeout(() => abort.abort(), kTimeoutMs);
  let status = 0;
  let body = "";
  try {
    const headers = { ...init.headers, ...credentials() };
    const response = await fetch(`..${path}`, { ...init, headers, cache: "no-store", signal: abort.signal });
    body = await response.text();
    status = response.status;
    return { status, json: JSON.parse(body), sentReason: response.headers.get("rallypoint-reason") };
  } catch {
    if (status === 0) throw new ApiError(kCode.unavailable, "the member does not answer", false);
    if (status >= 500) throw new ApiError(kCode.unavailable, `a proxy answers with status ${status}`, false);
    throw new ApiError(kCode.unknown, `status ${status}: ${body.replace(`${status} `, "").trim().slice(0, 300)}`);
  } finally {
    clearTimeout(timer);
  }
}

export function askForLogin(): void {
  if (loginReason.get() === undefined) loginReason.set(token.get() === "" ? "required" : "expired");
  token.set("");
}

/** Calls a method of the JSON gateway. Rejects with an ApiError. */
export async function call<Value>(path: string, request: object, decode: Decoder<Value>): Promise<Value> {
  if (saved) {
    const answer = savedAnswer(path, request);
    if (!answer) throw new ApiError(kCode.unknown, "a saved report does not have it");
    return decode(answer);
  }
  const headers = { "Content-Type": "application/json", "Grpc-Timeout": kServerTimeout };
  const body = JSON.stringify(kJobStatusPath.test(path) ? { ...request, allow_stale: true } : request);
  const { status, json, sentReason } = await send(path, { method: "POST", headers, body });
  if (status === 200) return decode(json);
  const { code = kCode.unknown, message: text = `status ${status}` } = json as { code?: number; message?: string };
  const reason = sentReason ?? reasonOfText(text);
  // etcd's API reports missing credentials as an invalid argument.
  if (code === kCode.unauthenticated || reason === "USER_EMPTY") {
    if (reason === "JOB_TOKEN_NEEDED") loginReason.set("job");
    askForLogin();
    throw new ApiError(kCode.unauthenticated, text, true, reason);
  }
  throw new ApiError(code, text, true, reason);
}

export async function logIn(user: string, password: string): Promise<void> {
  token.set("");
  const answer = await call("/v3/auth/authenticate", { name: user, password }, message({ token: name }));
  token.set(answer.token);
  loginReason.set(undefined);
}

/** Loads the page anew, so that nothing of this user stays in memory. */
export function logOut(): void {
  token.set("");
  location.reload();
}
