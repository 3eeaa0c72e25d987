// Links that carry untrusted names.
import { link } from "../state/route";
import { type Bytes, showKey, visible } from "../text/escape";
import { kNone } from "../text/format";

export function JobLink({ id }: { id: string }) {
  return <a href={link("job", { id })}>{visible(id)}</a>;
}

export function NodeLink({ name }: { name: string }) {
  return name === "" ? (
    <span className="muted">{kNone}</span>
  ) : (
    <a href={link("nodes", { node: name })}>{visible(name)}</a>
  );
}

export function KeyLink({ name }: { name: Bytes }) {
  const prefix = showKey(name.slice(0, name.lastIndexOf("/") + 1));
  return (
    <a className="key" href={link("keys", { prefix, key: showKey(name) })}>
      {showKey(name)}
    </a>
  );
}
