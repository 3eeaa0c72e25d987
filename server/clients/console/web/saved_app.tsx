// The shell of a saved report: the page of one job, without the parts that need a member.
import { useState } from "react";
import { PageBoundary } from "./app";
import { ThemePreference } from "./components/bar";
import { Time } from "./components/time";
import { OneJob } from "./pages/job/page";

export function SavedApp({ job, wallUs }: { job: string; wallUs: number }) {
  const [showsLicenses, setShowsLicenses] = useState(false);
  return (
    <>
      <header>
        <div className="bar">
          <span className="brand">
            <img src={document.querySelector<HTMLLinkElement>("link[rel=icon]")?.href} alt="" width="22" height="22" />
            <span>Rallypoint</span>
          </span>
          <p className="saved">
            This report was saved at <Time us={wallUs} nowUs={wallUs} />, and does not change.
          </p>
        </div>
      </header>
      <main>
        <PageBoundary>
          <OneJob id={job} />
        </PageBoundary>
        {showsLicenses && <pre>{document.getElementById("licenses")?.textContent}</pre>}
      </main>
      <footer>
        <button type="button" aria-expanded={showsLicenses} onClick={() => setShowsLicenses(!showsLicenses)}>
          Licences
        </button>
        <ThemePreference />
      </footer>
    </>
  );
}
