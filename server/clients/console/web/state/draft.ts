// The value that the user is editing. It is kept outside of the pages, because the login form replaces them.
// It stays in memory only, since a value may be a secret.
import type { KeyValue } from "../api/keys";
import type { Field } from "../text/editing";
import { Store } from "./store";

export interface Draft {
  /** Only this user sees it again. It is empty without authentication. */
  user: string;
  v2: boolean;
  /** The state of the key that the user began with. Undefined for a new key. */
  seen?: KeyValue;
  /** With escapes. */
  name: string;
  field: Field;
}

export const draft = new Store<Draft | undefined>(undefined);
