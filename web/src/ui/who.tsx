// The name of who sits here, and the role in which they decide: asked by one dialog, shown and changed wherever it matters.

import { useState, useSyncExternalStore } from "react";
import { createPortal } from "react-dom";
import { me, onSession, type Me } from "../api/session";
import { name as current, onName, role as currentRole, setName, setRole } from "../api/who";
import { Dialog } from "./dialog";
import { Icon } from "./icon";

/** Who has signed in; null in an open cluster, where names are claims. */
export function useMe(): Me | null {
  const who = useSyncExternalStore(onSession, me);
  return who !== null && who.is_safe ? who : null;
}

/** The name as it is, everywhere at once; "" while nobody has given one. */
export function useName(): string {
  const claimed = useSyncExternalStore(onName, current);
  return useMe()?.name ?? claimed;
}

/** The role that they have told, "" while nobody has. */
export function useRole(): string {
  return useSyncExternalStore(onName, currentRole);
}

interface Props {
  readonly className: string;
  readonly prefix?: string;
  readonly roles?: readonly string[]; // one of which is needed here: the role is shown and asked for too
}

/** A button that shows the name and asks for it. */
export function Who({ className, prefix = "", roles = [] }: Props) {
  const name = useName();
  const role = useRole();
  const shown = name === "" ? "your name" : `${prefix}${name}`;
  const [isAsking, setAsking] = useState(false);
  if (useMe() !== null) return <span className={className}>{shown}</span>;
  return (
    <>
      <button type="button" className={className} title="Your name in the audit log" onClick={() => setAsking(true)}>
        <Icon name="who" /> <span>{roles.length === 0 ? shown : `${shown}, ${role || "your role"}`}</span>
      </button>
      {isAsking && createPortal(<NameDialog roles={roles} onClose={() => setAsking(false)} />, document.body)}
    </>
  );
}

function NameDialog({ roles, onClose }: { readonly roles: readonly string[]; readonly onClose: () => void }) {
  const [text, setText] = useState(current);
  const [role, setOwnRole] = useState(currentRole);
  function keep() {
    setName(text);
    if (roles.length > 0) setRole(role);
    onClose();
  }
  return (
    <Dialog title="Your name" onClose={onClose}>
      <form className="stack" onSubmit={(event) => (event.preventDefault(), event.stopPropagation(), keep())}>
        <label>
          name
          <input maxLength={100} value={text} onChange={(event) => setText(event.target.value)} />
        </label>
        {roles.length > 0 && (
          <label>
            role
            <input data-first={text === "" ? undefined : ""} maxLength={100} value={role} onChange={(event) => setOwnRole(event.target.value)} list="roles-asked-for" />
            <datalist id="roles-asked-for">
              {roles.map((each) => (
                <option key={each} value={each} />
              ))}
            </datalist>
          </label>
        )}
        <p className="empty">Your name appears next to your actions in the audit log. It is stored in this browser and is not verified.</p>
        <div className="actions">
          <button type="submit" className="primary">
            Save
          </button>
        </div>
      </form>
    </Dialog>
  );
}
