// A run that waits for a person: what is asked, the form, and the two answers.

import { useEffect, useState } from "react";
import { Link } from "wouter";
import type { Answer, GateView } from "../api/gates";
import type { JobView, Page } from "../api/types";
import { runPath } from "../paths";
import { useLive } from "../state/live";
import { useAct } from "../ui/act";
import { InputField, defaults } from "../ui/input-field";
import { RelativeTime } from "../ui/relative-time";
import { useMe, useName, useRole, Who } from "../ui/who";

export function GateBanners({ run, jobs }: { readonly run: string; readonly jobs: ReadonlyMap<string, JobView> }) {
  const { client } = useLive();
  const [gates, setGates] = useState<readonly GateView[]>([]);
  const waiting = [...jobs.values()].filter((job) => job.state === "WAITING");
  const stamp = waiting.map((job) => `${job.id}:${job.reason}`).join(";");
  useEffect(() => {
    if (stamp === "") {
      setGates([]);
      return;
    }
    let isHere = true;
    client
      .get<Page<GateView>>(`/api/v1/gates?run=${encodeURIComponent(run)}`)
      .then((page) => isHere && setGates(page.items.filter((gate) => gate.state === "WAITING")))
      .catch(() => undefined); // the jobs say that they wait; asked again when they change
    return () => {
      isHere = false;
    };
  }, [client, run, stamp]);
  return gates.map((gate) => <GateBanner key={gate.id} gate={gate} />);
}

/** `namesRun`: for a page that is not that of its run. */
export function GateBanner({ gate, namesRun = false }: { readonly gate: GateView; readonly namesRun?: boolean }) {
  const { client } = useLive();
  const act = useAct();
  const by = useName();
  const role = useRole();
  const isProved = useMe() !== null;
  const missing = isProved ? undefined : by === "" ? "Give your name first" : gate.roles.length > 0 && role === "" && !gate.users.includes(by) ? "Say your role first" : undefined;
  const [comment, setComment] = useState("");
  const [answers, setAnswers] = useState<Record<string, Answer>>(() => defaults(gate.form));

  function decide(decision: "approve" | "reject") {
    const word = {
      by,
      role: gate.roles.length > 0 ? role : "",
      comment,
      answers: decision === "approve" ? answers : {},
    };
    void act.run(() =>
      client.change("POST", `/api/v1/runs/${gate.run}/gates/${encodeURIComponent(gate.id)}/${decision}`, word),
    );
  }
  return (
    <section className="gate" aria-label={namesRun ? `Gate ${gate.id} of ${gate.run_name} ${gate.run.slice(-6)}` : `Gate ${gate.id}`}>
      <header>
        <strong>‖ {gate.message || `${gate.id} waits for a person`}</strong>
        {namesRun && (
          <small>
            <Link href={runPath(gate.run, gate.id)}>{gate.run_name}</Link> asked <RelativeTime ms={gate.opened_ms} />
          </small>
        )}
        <span>for {mayDecide(gate)}</span>
        {gate.wanted > 1 && (
          <span>
            {gate.decisions.filter((each) => each.decision === "approve").length} of {gate.wanted} approvals
          </span>
        )}
        {gate.due_ms > 0 && (
          <span>
            expires <RelativeTime ms={gate.due_ms} />
          </span>
        )}
      </header>
      <form onSubmit={(event) => (event.preventDefault(), decide("approve"))}>
        {Object.entries(gate.form).map(([name, field]) => (
          <InputField
            key={name}
            name={name}
            field={{ ...field, default: null }} // the answers begin with it; one that is emptied stays empty
            value={answers[name] ?? null}
            onChange={(value) => setAnswers({ ...answers, [name]: value })}
          />
        ))}
        <label>
          comment
          <input value={comment} onChange={(event) => setComment(event.target.value)} />
        </label>
        <div className="actions">
          <Who className="who" prefix="as " roles={gate.roles} />
          <button type="submit" className="primary" disabled={act.isBusy || missing !== undefined} title={missing}>
            Approve
          </button>
          <button type="button" className="danger" disabled={act.isBusy || missing !== undefined} title={missing} onClick={() => decide("reject")}>
            Reject
          </button>
        </div>
      </form>
      {!isProved && !namesRun && <p className="empty">Names and roles are claims here: this cluster asks nobody to sign in.</p>}
      {act.problem !== "" && <p className="problem">{act.problem}</p>}
    </section>
  );
}

/** Who may decide, in words. */
export function mayDecide({ users, roles }: Pick<GateView, "users" | "roles">): string {
  const named = [...users, ...roles.map((role) => `the role “${role}”`)];
  return named.length === 0 ? "anybody" : named.join(" or ");
}
