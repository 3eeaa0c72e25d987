// The shell: the login form, or the bar and the page of the route.
import { Component, type ReactNode, useEffect, useRef } from "react";
import { loginReason } from "./api/client";
import { ClusterContext, readCluster } from "./api/cluster";
import { freshness, usePoll } from "./api/poll";
import { Bar, Footer } from "./components/bar";
import { Login } from "./components/login";
import { OutageNotice, QuorumNotice, RightsNotice, SecurityNotice } from "./components/notices";
import { Verdict } from "./components/verdict";
import { ClusterPage } from "./pages/cluster/page";
import { JobPage } from "./pages/job/page";
import { KeysPage } from "./pages/keys/page";
import { NodesPage } from "./pages/nodes";
import { OverviewPage } from "./pages/overview";
import { SearchPage } from "./pages/search";
import { useRoute } from "./state/route";
import { useStore } from "./state/store";

const kPages = new Map([
  ["", OverviewPage],
  ["job", JobPage],
  ["nodes", NodesPage],
  ["cluster", ClusterPage],
  ["keys", KeysPage],
  ["search", SearchPage],
]);

function UnknownPage() {
  return <Verdict title="Unknown page" tone="neutral" text="This page does not exist. Choose one in the bar above." />;
}

/** Keeps the bar usable if a page throws. React has no hook for this. */
export class PageBoundary extends Component<{ children: ReactNode }, { failure?: string }> {
  state: { failure?: string } = {};

  static getDerivedStateFromError(error: unknown) {
    return { failure: String(error) };
  }

  render() {
    if (this.state.failure === undefined) return this.props.children;
    const text = "This page has failed. Reload it, and report the fault if it returns.";
    return <Verdict title="Fault" tone="bad" text={text} detail={this.state.failure} />;
  }
}

function Shell() {
  const cluster = usePoll(readCluster, {});
  const isOld = useStore(freshness).outage !== undefined;
  const { page, parameters } = useRoute();
  const Page = kPages.get(page) ?? UnknownPage;

  // Another job or node is another page: it starts without old data, at the top, and with the focus.
  const subject = JSON.stringify([page, page === "nodes" ? parameters.node : parameters.id]);
  const main = useRef<HTMLElement>(null);
  const shownSubject = useRef(subject);
  useEffect(() => {
    if (shownSubject.current === subject) return;
    shownSubject.current = subject;
    scrollTo(0, 0);
    main.current?.focus({ preventScroll: true });
  }, [subject]);

  return (
    <ClusterContext.Provider value={cluster}>
      <header>
        <button type="button" className="skip" onClick={() => main.current?.focus()}>
          Skip to the content
        </button>
        <Bar />
        <SecurityNotice />
        <RightsNotice />
        <QuorumNotice />
        <OutageNotice />
      </header>
      <main ref={main} tabIndex={-1} className={isOld ? "old" : undefined}>
        <PageBoundary key={subject}>
          <Page />
        </PageBoundary>
      </main>
      <Footer />
    </ClusterContext.Provider>
  );
}

export function App() {
  const reason = useStore(loginReason);
  return reason === undefined ? <Shell /> : <Login reason={reason} />;
}
