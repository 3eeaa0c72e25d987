// A dense table. While the pointer or the focus is in it, a refresh updates the rows but does not move them.
import { type ReactNode, useRef, useState } from "react";
import { choose, go, linkHere, useRoute } from "../state/route";
import { kNone } from "../text/format";

export interface Column<Row> {
  title: string;
  cell(row: Row): ReactNode;
  /** A number is aligned to the right. Prose and names wrap, and prose takes the remaining width. */
  kind?: "number" | "prose" | "name";
  /** The value of the route's parameter `sort` that orders by this column, and the direction of that order. */
  sort?: [string, "ascending" | "descending"];
}

interface Props<Row> {
  label: string;
  columns: Column<Row>[];
  rows: Row[];
  rowKey(row: Row): string;
  /** Says why there are no rows. */
  empty: ReactNode;
  /** Changes when the user has asked for other rows. Those are shown at once. */
  view?: string;
  sortedBy?: string;
  /** If it is set, a second click on a column reverses the order. See `useOrder`. */
  isReversed?: boolean;
  isSelected?(row: Row): boolean;
}

/** Reads the route's parameter `sort`. A minus before the name reverses the order. */
export function useOrder<Name extends string>(names: readonly [Name, ...Name[]]) {
  const { sort = "" } = useRoute().parameters;
  const sortedBy = choose(sort.replace(/^-/, ""), names);
  return { sortedBy, isReversed: sort === `-${sortedBy}` };
}

const kOpposite = { ascending: "descending", descending: "ascending" } as const;

function Heading<Row>(props: { column: Column<Row>; sortedBy?: string; isReversed?: boolean }) {
  const { title, kind, sort } = props.column;
  if (!sort || !props.sortedBy) {
    return (
      <th scope="col" className={kind}>
        {title}
      </th>
    );
  }
  const [name, direction] = sort;
  const isChosen = name === props.sortedBy;
  const next = isChosen && props.isReversed === false ? `-${name}` : name;
  return (
    <th
      scope="col"
      className={kind}
      aria-sort={!isChosen ? undefined : props.isReversed ? kOpposite[direction] : direction}
    >
      <button type="button" onClick={() => go(linkHere({ sort: next, from: undefined }))}>
        {title}
      </button>
    </th>
  );
}

const kHeldRowsMax = 120; // Further new rows wait until the order is released.

/** While the order is held, rows that have gone keep their place, and new rows are added at the end. */
function useHeldOrder<Row>(fresh: Map<string, Row>, view: string | undefined, isHeld: boolean): [string, Row][] {
  const shown = useRef({ view, rows: [...fresh] });
  const holds = isHeld && shown.current.view === view;
  // A Map keeps the place of a key that is set again.
  const rows = holds ? [...new Map([...shown.current.rows, ...fresh])].slice(0, kHeldRowsMax) : [...fresh];
  shown.current = { view, rows };
  return rows;
}

function Cell<Row>({ column: { title, kind, cell }, row }: { column: Column<Row>; row: Row }) {
  const content = cell(row);
  return (
    <td className={content === kNone ? `${kind ?? ""} muted none` : kind} data-title={title}>
      {kind === "name" ? <span>{content}</span> : content}
    </td>
  );
}

export function Table<Row>({ label, columns, rows, rowKey, empty, view, isSelected, ...order }: Props<Row>) {
  const [hasPointer, setHasPointer] = useState(false);
  const body = useRef<HTMLTableSectionElement>(null);
  const hasKeyboard = Boolean(body.current?.querySelector(":focus-visible"));
  const fresh = new Map(rows.map((row) => [rowKey(row), row]));
  const shown = useHeldOrder(fresh, view, hasPointer || hasKeyboard);
  if (shown.length === 0) return <div className="empty">{empty}</div>;

  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: The keyboard must be able to scroll a wide table.
    <div className="table" role="group" aria-label={label} tabIndex={0}>
      <table aria-label={label}>
        <thead>
          <tr>
            {columns.map((column) => (
              <Heading key={column.title} column={column} {...order} />
            ))}
          </tr>
        </thead>
        <tbody ref={body} onPointerMove={() => setHasPointer(true)} onPointerLeave={() => setHasPointer(false)}>
          {shown.map(([key, row]) => (
            <tr key={key} className={!fresh.has(key) ? "gone" : isSelected?.(row) ? "selected" : undefined}>
              {columns.map((column) => (
                <Cell key={column.title} column={column} row={row} />
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}
