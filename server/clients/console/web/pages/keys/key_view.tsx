// One key: its value in several formats, its older revisions, and the buttons that change it.
import { useEffect, useRef, useState } from "react";
import { kCode } from "../../api/client";
import { type KeyValue, readKey } from "../../api/keys";
import { kOnce, type Polled, usePoll } from "../../api/poll";
import { readV2Key } from "../../api/v2_keys";
import { addToId } from "../../api/wire";
import { Choices } from "../../components/controls";
import { Facts, Loaded } from "../../components/panel";
import { RallypointCommand } from "../../components/rallypoint_command";
import { choose, link, linkHere, useRoute } from "../../state/route";
import { type Bytes, quoteKey, showKey } from "../../text/escape";
import { count, hexId, size } from "../../text/format";
import { bestFormat, isJson, showValue } from "../../text/values";
import { DeleteDialog, DraftButton } from "./key_changes";
import { KeyHistory } from "./key_history";
import { KeyWatch } from "./key_watch";

// Browsers lay out a megabyte of text slowly, so the rest waits for a click.
const kShownBytes = 16 * 1024;

/** Polls only the revision of a v3 key, and loads the value when that changes. */
function useKey(key: Bytes, v2: boolean, revision?: string): Polled<KeyValue | null> {
  const ofV2 = usePoll(readV2Key, v2 ? { key } : undefined);
  const newest = usePoll(readKey, v2 || revision ? undefined : { key, keys_only: true });
  const wanted = revision ?? newest.data?.mod_revision;
  // The newest value is read without a revision, because the one of its last change may be compacted.
  const whole = usePoll(() => readKey({ key, revision }), v2 ? undefined : wanted, kOnce);
  if (v2) return ofV2;
  return wanted === undefined ? newest : whole;
}

function Value({ value }: { value: Bytes }) {
  const [isWhole, setWhole] = useState(false);
  const format = choose(useRoute().parameters.format, [bestFormat(value), "text", "json", "hex"]);
  const formats = [
    { value: "text", title: "Text" },
    { value: "json", title: "JSON" },
    { value: "hex", title: "Hex" },
  ];
  if (value === "") return <p className="muted">The value is empty.</p>;
  return (
    <>
      <div className="tools">
        <Choices label="Format" parameter="format" chosen={format} choices={formats} />
        {format === "json" && !isJson(value) && <span className="muted">This is not a JSON object or list.</span>}
      </div>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: The keyboard must be able to scroll a long value. */}
      <pre className={`value ${format}`} role="group" aria-label="Value" tabIndex={0}>
        {showValue(value, format, isWhole ? value.length : kShownBytes)}
      </pre>
      {!isWhole && value.length > kShownBytes && (
        <p className="tools">
          <span className="muted">These are the first {size(kShownBytes)}.</span>
          <button type="button" onClick={() => setWhole(true)}>
            Show all {size(value.length)}
          </button>
        </p>
      )}
    </>
  );
}

function KeyFacts({ pair, v2 }: { pair: KeyValue; v2: boolean }) {
  const lease =
    pair.lease === "0" ? (
      "none"
    ) : (
      <a className="key" href={link("keys", { tab: "leases", lease: pair.lease })}>
        {hexId(pair.lease)}
      </a>
    );
  const older = pair.version > 1 && <a href={linkHere({ revision: addToId(pair.mod_revision, -1) })}>Older revision</a>;
  return (
    <Facts
      facts={[
        [
          v2 ? "Index" : "Revision",
          <span key="revision" className="phrases">
            <span>{pair.mod_revision}</span>
            {older}
          </span>,
        ],
        ["Created", pair.create_revision],
        ["Version", !v2 && count(pair.version)],
        ["Lease", !v2 && lease],
        ["Size", size(pair.storedBytes ?? pair.value.length)],
      ]}
    />
  );
}

function Content({ pair, v2 }: { pair: KeyValue; v2: boolean }) {
  const show = choose(useRoute().parameters.show, ["value", "history"]);
  const choices = [
    { value: "value", title: "Value" },
    { value: "history", title: "History" },
  ];
  return (
    <>
      {!v2 && <Choices label="Content" look="tabs" parameter="show" chosen={show} choices={choices} />}
      {pair.storedBytes !== undefined && (
        <p className="problem">
          This value has bytes that are not UTF-8, and the v2 API returns U+FFFD for each. So what you see is not exact,
          and it cannot be edited: saving would change those bytes.
        </p>
      )}
      {!v2 && show === "history" ? <KeyHistory newest={pair} /> : <Value value={pair.value} />}
    </>
  );
}

export function KeyView({ name, v2 }: { name: Bytes; v2: boolean }) {
  const { revision } = useRoute().parameters;
  const polled = useKey(name, v2, revision);
  // A deletion compares with the revision that was on the screen when its dialog opened.
  const [deleted, setDeleted] = useState<KeyValue>();
  const [isWatching, setWatching] = useState(false);
  const box = useRef<HTMLElement>(null);
  useEffect(() => {
    box.current?.scrollIntoView({ block: "nearest" });
  }, []);
  const seen = polled.data;
  return (
    <section ref={box} className="details key-view" aria-label="The chosen key">
      <div className="details-head">
        <h3 className="key">{showKey(name)}</h3>
        <div className="tools">
          {!v2 && (
            <button type="button" aria-pressed={isWatching} onClick={() => setWatching(!isWatching)}>
              Watch
            </button>
          )}
          {seen && !revision && (
            <>
              <DraftButton name={name} v2={v2} seen={seen} />
              <button type="button" className="risky" onClick={() => setDeleted(seen)}>
                Delete
              </button>
            </>
          )}
          <a href={linkHere({ key: undefined, revision: undefined })}>Close</a>
        </div>
      </div>
      {revision && (
        <p>
          This is an older state of the key. <a href={linkHere({ revision: undefined })}>Newest revision</a>
        </p>
      )}
      {polled.error?.code === kCode.outOfRange ? (
        <p className="muted">The cluster does not have this revision. A compaction removes old ones.</p>
      ) : (
        <Loaded from={polled} needs="the right to read this key">
          {(pair) =>
            pair ? (
              <>
                <KeyFacts pair={pair} v2={v2} />
                <Content pair={pair} v2={v2} />
              </>
            ) : (
              <p className="muted">
                {revision ? "The key did not exist at this revision." : "This key does not exist."}
              </p>
            )
          }
        </Loaded>
      )}
      {isWatching && <KeyWatch name={name} />}
      {/* No argument of a program can have a zero byte. */}
      {!v2 && !name.includes("\0") && <RallypointCommand words={`get -- ${quoteKey(name)}`} />}
      {deleted && <DeleteDialog seen={deleted} v2={v2} onClose={() => setDeleted(undefined)} />}
    </section>
  );
}
