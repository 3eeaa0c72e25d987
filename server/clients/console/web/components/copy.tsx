// Text for the clipboard.
import { useEffect, useState } from "react";

async function copy(text: string): Promise<boolean> {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    // Pages on plain HTTP have no navigator.clipboard.
    const fill = (event: ClipboardEvent) => {
      event.clipboardData?.setData("text/plain", text);
      event.preventDefault();
    };
    document.addEventListener("copy", fill);
    const hasCopied = document.execCommand("copy");
    document.removeEventListener("copy", fill);
    return hasCopied;
  }
}

export function CopyButton({ title, text }: { title: string; text(): string }) {
  const [result, setResult] = useState<string>();
  useEffect(() => {
    if (result === undefined) return;
    const timer = setTimeout(() => setResult(undefined), 2000);
    return () => clearTimeout(timer);
  }, [result]);
  const onClick = async () => setResult((await copy(text())) ? "Copied" : "The browser refused");
  return (
    <button type="button" aria-live="polite" onClick={onClick}>
      {result ?? title}
    </button>
  );
}

export function Command({ text }: { text: string }) {
  return (
    <div className="command">
      <code>{text}</code>
      <CopyButton title="Copy" text={() => text} />
    </div>
  );
}
