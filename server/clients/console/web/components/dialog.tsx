// A modal form for one change. The browser's dialog element keeps the focus inside and returns it afterwards.
import { type FormEvent, type ReactNode, useEffect, useRef, useState } from "react";
import { asApiError } from "../api/client";
import { refreshAll } from "../api/poll";
import { sentence } from "../text/format";

interface Props {
  title: string;
  action: string;
  isDestructive?: boolean;
  isReady?: boolean;
  /** Makes the change. Returns why it was not made, or undefined. */
  submit(): Promise<string | undefined>;
  onClose(): void;
  children: ReactNode;
}

export function ChangeDialog({ title, action, isDestructive, isReady = true, submit, onClose, children }: Props) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [problem, setProblem] = useState<string>();
  const [isBusy, setBusy] = useState(false);
  useEffect(() => {
    dialog.current?.showModal();
  }, []);

  async function onSubmit(event: FormEvent) {
    event.preventDefault();
    if (isBusy) return;
    setBusy(true);
    const refusal = await submit().catch((thrown) => {
      const error = asApiError(thrown);
      if (error.isOutage) return `The change may or may not have been made: ${sentence(error.message)}`;
      return `Nothing was changed: ${sentence(error.message)}`;
    });
    setBusy(false);
    setProblem(refusal);
    refreshAll();
    if (refusal !== undefined) return;
    // The login form may have replaced the page meanwhile.
    if (dialog.current) dialog.current.close();
    else onClose();
  }

  return (
    <dialog ref={dialog} aria-label={title} onClose={onClose}>
      <form onSubmit={onSubmit}>
        <h2>{title}</h2>
        {children}
        {problem && (
          <p className="problem" role="alert">
            {problem}
          </p>
        )}
        <div className="actions">
          <button type="button" onClick={() => dialog.current?.close()}>
            Close
          </button>
          <button type="submit" className={isDestructive ? "destructive" : "primary"} disabled={!isReady}>
            {action}
          </button>
        </div>
      </form>
    </dialog>
  );
}
