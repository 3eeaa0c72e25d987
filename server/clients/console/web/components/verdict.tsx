// The top of each page: one sentence that says whether anything is wrong.
import { type ReactNode, useEffect, useRef, useState } from "react";
import { Shape, type Tone } from "./status";

interface Props {
  /** The name of the page, for the browser's tab. */
  title: string;
  tone: Tone;
  text: string;
  /** Screen readers hear the text again only when this changes. Its default is the tone. */
  state?: string;
  detail?: ReactNode;
  actions?: ReactNode;
}

export function Verdict({ title, tone, text, state = tone, detail, actions }: Props) {
  const [announcement, setAnnouncement] = useState("");
  const announcedState = useRef(state);
  useEffect(() => {
    if (announcedState.current !== state) setAnnouncement(text);
    announcedState.current = state;
  }, [state, text]);
  useEffect(() => {
    document.title = `${title} · Rallypoint`;
  }, [title]);

  return (
    <div className={`verdict ${tone}`}>
      <span className="verdict-mark">
        <Shape tone={tone === "good" ? "done" : tone} />
      </span>
      <div className="verdict-text">
        <h1>{text}</h1>
        {detail && <p>{detail}</p>}
      </div>
      {actions && <div className="actions">{actions}</div>}
      <span className="unseen" role="status">
        {announcement}
      </span>
    </div>
  );
}
