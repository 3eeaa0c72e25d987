// Links that carry untrusted names.
import { saved } from "../api/saved";
import { link } from "../state/route";
import { type Bytes, showKey, visible } from "../text/escape";
import { kNone } from "../text/format";

export function JobLink({ id }: { id: string }) {
  return <a href={link("job", { id })}>{visible(id)}</a>;
}

export function NodeLink({ name }: { name: string }) {
  if (name === "") return <span className="muted">{kNone}</span>;
  // A saved report has only the job's own list of nodes.
  return <a href={saved ? link("job", { q: name }) : link("nodes", { node: name })}>{visible(name)}</a>;
}

export function KeyLink({ name }: { name: Bytes }) {
  const prefix = showKey(name.slice(0, name.lastIndexOf("/") + 1));
  return (
    <a className="key" href={link("keys", { prefix, key: showKey(name) })}>
      {showKey(name)}
    </a>
  );
}
