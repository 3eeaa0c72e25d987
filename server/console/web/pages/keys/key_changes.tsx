// The dialogs that edit and delete a key. Neither overwrites a change that the user has not seen.
import { useState } from "react";
import { deleteKey, type KeyValue, writeKey } from "../../api/keys";
import { deleteV2Key, writeV2Key } from "../../api/v2_keys";
import { ChangeDialog } from "../../components/dialog";
import { showKey, toBytes } from "../../text/escape";
import { editableText, fromHex, toHex } from "../../text/values";

interface Props {
  seen: KeyValue;
  v2: boolean;
  onClose(): void;
}

export function EditDialog({ seen, v2, onClose }: Props) {
  const [isText] = useState(() => editableText(seen.value) !== undefined);
  const [typed, setTyped] = useState(() => editableText(seen.value) ?? toHex(seen.value));
  async function submit() {
    const value = isText ? toBytes(typed) : fromHex(typed);
    if (value === undefined) return "Write each byte as two hexadecimal digits, such as 00 ff.";
    if (await (v2 ? writeV2Key : writeKey)(seen, value)) return undefined;
    return "Somebody else has changed this key, so nothing was saved. Copy your text, close this, and edit the new value.";
  }
  return (
    <ChangeDialog title="Edit the key" action="Save" submit={submit} onClose={onClose}>
      <p>
        <code>{showKey(seen.key)}</code> is saved only if it is still at {v2 ? "index" : "revision"} {seen.mod_revision}
        .
      </p>
      <label>
        {isText ? "Value" : "Value in hexadecimal"}
        <textarea
          rows={12}
          spellCheck={false}
          autoCapitalize="off"
          value={typed}
          onChange={(event) => setTyped(event.target.value)}
        />
      </label>
    </ChangeDialog>
  );
}

export function DeleteDialog({ seen, v2, onClose }: Props) {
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
