// The bar on all pages: links, search, the user, the answering member, and the age of the data.
import { type FormEvent, useEffect, useState } from "react";
import { loginReason, logOut, token } from "../api/client";
import { memberName, useCluster } from "../api/cluster";
import { freshness, isPaused } from "../api/poll";
import { themeChoice, timeChoice } from "../state/preferences";
import { go, link, useRoute } from "../state/route";
import { remembered, type Store, useStore } from "../state/store";
import { age } from "../text/format";
import { Status } from "./status";

/** The link "Job" leads back to it. */
export const lastJob = remembered("sessionStorage", "job", "");

function Links() {
  const { page } = useRoute();
  const job = useStore(lastJob);
  const pages = { "": "Overview", job: "Job", nodes: "Nodes", cluster: "Cluster", keys: "Keys" };
  return (
    <nav aria-label="Pages">
      {Object.entries(pages).map(([name, title]) => (
        <a
          key={name}
          href={link(name, name === "job" ? { id: job } : {})}
          aria-current={name === page ? "page" : undefined}
        >
          {title}
        </a>
      ))}
    </nav>
  );
}

function Search() {
  function onSubmit(event: FormEvent<HTMLFormElement>) {
    event.preventDefault();
    const query = String(new FormData(event.currentTarget).get("query")).trim();
    if (query !== "") go(link("search", { q: query }));
  }
  return (
    <form role="search" onSubmit={onSubmit}>
      <input
        type="search"
        name="query"
        aria-label="Search"
        placeholder="Search jobs, nodes and keys"
        autoComplete="off"
      />
    </form>
  );
}

function Freshness() {
  const { atMs, outage } = useStore(freshness);
  const paused = useStore(isPaused);
  const cluster = useCluster().data;
  const [, setTick] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => setTick((tick) => tick + 1), 1000);
    return () => clearInterval(timer);
  }, []);
  return (
    <>
      <span className="freshness">
        <Status tone={outage ? "bad" : paused ? "neutral" : "good"}>
          <span className="unseen">Answered by </span>
          <b>{cluster && memberName(cluster, cluster.answered_by)}</b>
          {atMs !== undefined && <span className="age">{age(Date.now() - atMs)} old</span>}
        </Status>
      </span>
      <button type="button" onClick={() => isPaused.set(!paused)}>
        {paused ? "Resume" : "Pause"}
      </button>
    </>
  );
}

function Preference({
  label,
  store,
  options,
}: {
  label: string;
  store: Store<string>;
  options: Record<string, string>;
}) {
  return (
    <label>
      {label}
      <select value={useStore(store)} onChange={(event) => store.set(event.target.value)}>
        {Object.entries(options).map(([value, title]) => (
          <option key={value} value={value}>
            {title}
          </option>
        ))}
      </select>
    </label>
  );
}

export function ThemePreference() {
  return <Preference label="Theme" store={themeChoice} options={{ system: "System", light: "Light", dark: "Dark" }} />;
}

function User() {
  const cluster = useCluster().data;
  const hasToken = useStore(token) !== "";
  if (!cluster?.has_authentication) return null;
  // Without a token, a client certificate names the user.
  return (
    <>
      <b className="user">
        <span className="unseen">User </span>
        {cluster.user}
      </b>
      <button type="button" onClick={hasToken ? logOut : () => loginReason.set("chosen")}>
        {hasToken ? "Log out" : "Log in"}
      </button>
    </>
  );
}

export function Bar() {
  return (
    <div className="bar">
      <span className="brand">
        <img src="icon.svg" alt="" width="22" height="22" />
        <span>Rallypoint</span>
      </span>
      <Links />
      <Search />
      <div className="session">
        <Freshness />
        <User />
      </div>
    </div>
  );
}

export function Footer() {
  const cluster = useCluster().data;
  const release = cluster?.members.find((member) => member.id === cluster.answered_by)?.release;
  return (
    <footer>
      <span>Rallypoint {release}</span>
      <a href="licenses.txt">Licences</a>
      <Preference label="Times" store={timeChoice} options={{ relative: "Relative", local: "Local", utc: "UTC" }} />
      <ThemePreference />
    </footer>
  );
}
