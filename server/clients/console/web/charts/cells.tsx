// A block of square cells on a canvas, so that a thousand nodes are one element of the page.
import { type MouseEvent, useEffect, useRef, useState } from "react";
import { kShapes, type Tone } from "../components/status";
import { theme } from "../state/preferences";
import { useStore } from "../state/store";

interface Props {
  label: string;
  tones: Tone[];
  columns: number;
  /** The size of a cell with its gap. */
  pitchPx: number;
  describe(index: number): string;
  onChoose(index: number): void;
}

const kShapePxMin = 10;

function addRoundSquare(path: Path2D, x: number, y: number, size: number): void {
  const radius = size / 6;
  path.moveTo(x + radius, y);
  path.arcTo(x + size, y, x + size, y + size, radius);
  path.arcTo(x + size, y + size, x, y + size, radius);
  path.arcTo(x, y + size, x, y, radius);
  path.arcTo(x, y, x + size, y, radius);
}

function paint(canvas: HTMLCanvasElement, { tones, columns, pitchPx }: Props): void {
  const context = canvas.getContext("2d");
  if (!context) return;
  canvas.width = columns * pitchPx * devicePixelRatio;
  canvas.height = Math.ceil(tones.length / columns) * pitchPx * devicePixelRatio;
  context.scale(devicePixelRatio, devicePixelRatio);
  const style = getComputedStyle(canvas);
  const sizePx = pitchPx - Math.max(1, Math.round(pitchPx / 9));
  for (const tone of new Set(tones)) {
    const cells = new Path2D();
    const shapes = new Path2D();
    const shape = new Path2D(kShapes[tone]);
    tones.forEach((other, index) => {
      if (other !== tone) return;
      const [x, y] = [(index % columns) * pitchPx, Math.floor(index / columns) * pitchPx];
      addRoundSquare(cells, x, y, sizePx);
      // Running nodes stay plain, so that the others stand out by shape too.
      if (tone === "good" || sizePx < kShapePxMin) return;
      shapes.addPath(shape, new DOMMatrix().translate(x + sizePx * 0.15, y + sizePx * 0.15).scale((sizePx * 0.7) / 16));
    });
    context.fillStyle = style.getPropertyValue(`--cell-${tone}`);
    context.fill(cells);
    context.fillStyle = style.getPropertyValue(`--on-cell-${tone}`);
    context.fill(shapes, "evenodd");
  }
}

export function Cells(props: Props) {
  const { label, tones, columns, pitchPx, describe, onChoose } = props;
  const canvas = useRef<HTMLCanvasElement>(null);
  const [pointed, setPointed] = useState<number>();
  const picture = `${useStore(theme)} ${columns} ${pitchPx} ${tones.join()}`;
  useEffect(() => {
    if (canvas.current) paint(canvas.current, props);
  }, [picture]);

  function indexAt({ nativeEvent }: MouseEvent): number | undefined {
    const index = Math.floor(nativeEvent.offsetY / pitchPx) * columns + Math.floor(nativeEvent.offsetX / pitchPx);
    return index >= 0 && index < tones.length ? index : undefined;
  }
  return (
    <canvas
      ref={canvas}
      role="img"
      aria-label={label}
      title={pointed === undefined ? undefined : describe(pointed)}
      style={{ width: columns * pitchPx, height: Math.ceil(tones.length / columns) * pitchPx }}
      onMouseMove={(event) => setPointed(indexAt(event))}
      onClick={(event) => {
        const index = indexAt(event);
        if (index !== undefined) onChoose(index);
      }}
    />
  );
}
