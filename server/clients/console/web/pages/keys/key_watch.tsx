// The changes of one key as they happen.
import { useEffect, useRef, useState } from "react";
import { asApiError } from "../../api/client";
import { type KeyEvent, watchKey } from "../../api/keys";
import { isHidden } from "../../api/poll";
import { Table } from "../../components/table";
import { useStore } from "../../state/store";
import { type Bytes, showKey } from "../../text/escape";
import { sentence, size } from "../../text/format";

const kChangesMax = 50; // Older ones are dropped.
const kPreviewBytes = 120;
// A stream takes one of the six connections that all tabs share. It gives that up regularly, and goes on without loss.
const kStreamMs = 4000;

/** Keeps only the start of the value, which may have a megabyte. */
function toChange({ type, kv }: KeyEvent) {
  const preview = showKey(kv.value.slice(0, kPreviewBytes)) + (kv.value.length > kPreviewBytes ? "…" : "");
  return { revision: kv.mod_revision, isDeletion: type === "DELETE", preview, bytes: kv.value.length };
}

export function KeyWatch({ name }: { name: Bytes }) {
  const [changes, setChanges] = useState<ReturnType<typeof toChange>[]>();
  const [problem, setProblem] = useState<string>();
  const [stream, setStream] = useState(0);
  const position = useRef({ next: "0" });
  const hidden = useStore(isHidden);

  useEffect(() => {
    if (hidden || problem) return;
    const abort = new AbortController();
    const timer = setTimeout(() => setStream(stream + 1), kStreamMs);
    watchKey(name, position.current, abort.signal, (events) => {
      setChanges((older = []) => [...events.map(toChange).reverse(), ...older].slice(0, kChangesMax));
    }).catch((thrown) => {
      const error = asApiError(thrown);
      if (!error.isOutage) setProblem(error.message);
    });
    return () => {
      clearTimeout(timer);
      abort.abort();
    };
  }, [name, hidden, problem, stream]);

  return (
    <div className="boxed">
      {problem && (
        <p className="problem" role="alert">
          The watch has ended: {sentence(problem)}
        </p>
      )}
      <Table
        label="Changes"
        rows={changes ?? []}
        rowKey={(change) => change.revision}
        empty={changes ? "The key has not changed since the watch began." : "The watch has not begun yet."}
        columns={[
          { title: "Revision", cell: (change) => change.revision },
          {
            title: "New value",
            kind: "prose",
            cell: (change) => (change.isDeletion ? <i>deleted</i> : <span className="key">{change.preview}</span>),
          },
          { title: "Size", kind: "number", cell: (change) => size(change.bytes) },
        ]}
      />
    </div>
  );
}
