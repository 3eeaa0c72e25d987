// The earlier revisions of a v3 key, each with its differences from the one before.
import { useMemo } from "react";
import { type KeyChange, type KeyValue, readChanges } from "../../api/keys";
import { kOnce, usePoll } from "../../api/poll";
import { Loaded } from "../../components/panel";
import { linkHere } from "../../state/route";
import { type DifferenceLine, differences } from "../../text/differences";
import { type Bytes, toBytes } from "../../text/escape";
import { count, plural, size } from "../../text/format";

const kTags = { same: "div", note: "div", removed: "del", added: "ins" } as const;

function Line({ kind, parts: [start, changed, end] }: DifferenceLine) {
  const Tag = kTags[kind];
  return (
    <Tag className={`line-${kind}`}>
      {start}
      {changed && <mark>{changed}</mark>}
      {end}
    </Tag>
  );
}

function Differences({ before, after }: { before: Bytes; after: Bytes }) {
  const lines = useMemo(() => differences(before, after), [before, after]);
  return (
    <div className="differences key">
      {lines.map((line, index) => (
        <Line key={index} {...line} />
      ))}
    </div>
  );
}

function Change({ pair, readAt, before }: KeyChange) {
  const isCreation = pair.version === 1;
  const title = `Revision ${pair.mod_revision}`;
  return (
    <li aria-label={title}>
      <p className="tools">
        <a href={linkHere({ show: undefined, ...(readAt && { revision: readAt }) })}>{title}</a>
        <span className="muted">
          version {count(pair.version)}, {size(pair.value.length)}
        </span>
      </p>
      {(before !== undefined || isCreation) && <Differences before={before ?? toBytes("")} after={pair.value} />}
      {isCreation && <p className="muted">This created the key. The history does not go back past a deletion.</p>}
      {!isCreation && before === undefined && (
        <p className="muted">
          The history ends here: a compaction has removed {plural(pair.version - 1, "earlier version")}.
        </p>
      )}
    </li>
  );
}

export function KeyHistory({ newest }: { newest: KeyValue }) {
  const polled = usePoll(() => readChanges(newest), newest.mod_revision, kOnce);
  return (
    <Loaded from={polled} needs="the right to read this key">
      {({ changes, next }) => (
        <>
          <ol className="key-history" aria-label="History">
            {changes.map((change) => (
              <Change key={change.pair.mod_revision} {...change} />
            ))}
          </ol>
          {next && (
            <p>
              <a href={linkHere({ revision: next })}>Older changes</a>
            </p>
          )}
        </>
      )}
    </Loaded>
  );
}
