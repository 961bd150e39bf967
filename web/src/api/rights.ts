// What whoever sits here may do: the same rules by which a master refuses, so that nothing is offered in vain.

import { DEFAULT, NAMESPACE } from "./namespace";
import type { Me } from "./session";

export type Right = "submit" | "operate" | "operate cluster" | "admin";

/** What a right is used on: a pipeline or run by name and labels, or a key. Labels that are not known fit. */
export interface Thing {
  readonly kind: "submit" | "keys";
  readonly name: string;
  readonly labels?: Readonly<Record<string, string>> | undefined;
}

const ROLES: Readonly<Record<Exclude<Right, "operate cluster">, string>> = { submit: "submitter", operate: "operator", admin: "admin" };

/** Why it would be refused; "" when it would not, or while nobody knows yet. */
export function whyNot(who: Me | null, right: Right, thing?: Thing): string {
  if (who === null || !who.is_safe) return "";
  if (right === "operate cluster") {
    if (NAMESPACE === DEFAULT) return whyNot(who, "operate");
    return who.operates_cluster === true ? "" : "Requires the operator role in the default namespace";
  }
  if (!who.rights.includes(right)) return `Requires the ${ROLES[right]} role; ${who.name} has the ${who.role} role`;
  if (thing === undefined || who.may.every((scopes) => scopes.some((scope) => covers(scope, thing)))) return "";
  return `${who.name} has this permission only for ${who.may.flat().join(", ")}`;
}

/** `submit:etl-*,team=data` or `keys:etl/*`, as `titan/spec/scopes.py` reads them. */
function covers(scope: string, thing: Thing): boolean {
  const colon = scope.indexOf(":");
  if (![thing.kind, `${NAMESPACE}/${thing.kind}`].includes(scope.slice(0, colon))) return false;
  const rest = scope.slice(colon + 1);
  if (thing.kind === "keys") return fits(thing.name, rest);
  return rest.split(",").every((part) => {
    const sign = part.indexOf("=");
    if (sign < 0) return fits(thing.name, part);
    if (thing.labels === undefined) return true;
    const value = thing.labels[part.slice(0, sign)];
    return value !== undefined && fits(value, part.slice(sign + 1));
  });
}

/** Whether a text fits a pattern of a shell: `*`, `?`, `[abc]`, `[!abc]`. */
export function fits(text: string, pattern: string): boolean {
  let made = "";
  for (let at = 0; at < pattern.length; at += 1) {
    const sign = pattern[at] ?? "";
    const end = sign === "[" ? pattern.indexOf("]", at + (pattern[at + 1] === "!" ? 3 : 2)) : -1;
    if (sign === "*") made += "[^]*";
    else if (sign === "?") made += "[^]";
    else if (end > 0) {
      const inside = pattern.slice(at + 1, end).replace(/[\\\]^[]/g, "\\$&");
      made += `[${inside.startsWith("!") ? `^${inside.slice(1)}` : inside}]`;
      at = end;
    } else made += sign.replace(/[.*+?^${}()|[\]\\/]/g, "\\$&");
  }
  return new RegExp(`^${made}$`).test(text);
}
