// The dialogs that create, edit and delete a key. None overwrites a change that the user has not seen.
import { useId, useState } from "react";
import { useCluster } from "../../api/cluster";
import { createKey, deleteKey, type KeyValue, writeKey } from "../../api/keys";
import { createV2Key, deleteV2Key, v2Path, writeV2Key } from "../../api/v2_keys";
import { ChangeDialog } from "../../components/dialog";
import { type Draft, draft } from "../../state/draft";
import { go, linkHere } from "../../state/route";
import { useStore } from "../../state/store";
import { bytesOf, describeField, type Field, hexField, textField } from "../../text/editing";
import { type Bytes, parseKey, showKey, toBytes, toText } from "../../text/escape";

const kNotHex = "Write each byte as two hexadecimal digits, such as 00 ff.";
const kNoOtherView = { revision: undefined, show: undefined, from: undefined, contains: undefined };

/** Opens the dialog for the key that is `seen`, or else for a new key whose name begins with `name`. */
export function DraftButton({ name, v2, seen }: { name: Bytes; v2: boolean; seen?: KeyValue }) {
  const user = useCluster().data?.user;
  if (user === undefined) return null;
  function begin(user: string) {
    const value = seen?.value ?? toBytes("");
    draft.set({ user, v2, seen, name: showKey(name), field: textField(value) ?? hexField(value) });
  }
  return (
    <button type="button" disabled={seen?.storedBytes !== undefined} onClick={() => begin(user)}>
      {seen ? "Edit" : "New key"}
    </button>
  );
}

function ValueField({ field, onChange }: { field: Field; onChange(field: Field): void }) {
  const [problem, setProblem] = useState<string>();
  const hint = useId();
  function changeFormat() {
    const value = bytesOf(field);
    if (value === undefined) return setProblem(kNotHex);
    const other = field.form ? hexField(value) : textField(value);
    setProblem(other ? undefined : "These bytes are not text.");
    if (other) onChange(other);
  }
  return (
    <>
      <label>
        {field.form ? "Value" : "Value in hexadecimal"}
        <textarea
          rows={12}
          spellCheck={false}
          autoCapitalize="off"
          aria-describedby={hint}
          value={field.typed}
          onChange={(event) => {
            setProblem(undefined);
            onChange({ ...field, typed: event.target.value });
          }}
        />
      </label>
      <div className="tools">
        <button type="button" onClick={changeFormat}>
          {field.form ? "Edit in hexadecimal" : "Edit as text"}
        </button>
        <p id={hint} className="muted" aria-live="polite">
          {problem ?? describeField(field)}
        </p>
      </div>
    </>
  );
}

async function create({ name, v2 }: Draft, value: Bytes): Promise<string | undefined> {
  const key = parseKey(name);
  if (key === "") return "Give the key a name.";
  if (v2 && key.endsWith("/")) return "The name of a v2 key cannot end with a slash.";
  if (!(await (v2 ? createV2Key : createKey)(key, value)))
    return "This key exists already, so nothing was saved. Choose another name, or edit that key.";
  const stored = v2 ? v2Path(key) : key;
  const prefix = showKey(stored.slice(0, stored.lastIndexOf("/") + 1));
  go(linkHere({ api: v2 ? "v2" : undefined, prefix, key: showKey(stored), ...kNoOtherView }));
  return undefined;
}

async function save(edited: Draft): Promise<string | undefined> {
  const { seen, v2, field } = edited;
  const value = bytesOf(field);
  if (value === undefined) return kNotHex;
  if (v2 && toText(value) === undefined)
    return "These bytes are not UTF-8, so the v2 API could not return them. Nothing was saved. Use a v3 key for them.";
  if (!seen) return create(edited, value);
  if (await (v2 ? writeV2Key : writeKey)(seen, value)) return undefined;
  return "Somebody else has changed this key, so nothing was saved. Copy your text, close this, and edit the new value.";
}

/** Shows the draft, if this user has one. */
export function DraftDialog() {
  const edited = useStore(draft);
  const user = useCluster().data?.user;
  if (!edited || user === undefined || (edited.user !== "" && edited.user !== user)) return null;
  const { seen, v2, name, field } = edited;
  return (
    <ChangeDialog
      title={seen ? "Edit the key" : `Create a ${v2 ? "v2" : "v3"} key`}
      action={seen ? "Save" : "Create"}
      submit={() => save(edited)}
      // A slow save may end after its dialog was closed, and must not discard a later draft.
      onClose={() => draft.get() === edited && draft.set(undefined)}
    >
      {seen ? (
        <p>
          <code>{name}</code> is saved only if it is still at {v2 ? "index" : "revision"} {seen.mod_revision}.
        </p>
      ) : (
        <label>
          Name
          <input
            className="key"
            spellCheck={false}
            autoCapitalize="off"
            autoComplete="off"
            value={name}
            onChange={(event) => draft.set({ ...edited, name: event.target.value })}
          />
        </label>
      )}
      <ValueField field={field} onChange={(field) => draft.set({ ...edited, field })} />
    </ChangeDialog>
  );
}

export function DeleteDialog({ seen, v2, onClose }: { seen: KeyValue; v2: boolean; onClose(): void }) {
  async function submit() {
    if (await (v2 ? deleteV2Key : deleteKey)(seen)) return undefined;
    return "Somebody else has changed this key, so it was not deleted. Close this, and look at the new value.";
  }
  return (
    <ChangeDialog title="Delete the key" action="Delete the key" isDestructive submit={submit} onClose={onClose}>
      <p>
        <code>{showKey(seen.key)}</code> is deleted only if it is still at {v2 ? "index" : "revision"}{" "}
        {seen.mod_revision}.
      </p>
    </ChangeDialog>
  );
}
