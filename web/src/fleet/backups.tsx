// Scheduled backups: when the last one succeeded, and why the latest attempt failed.

import type { BackupPlanView, KeyringStatus } from "../api/types";
import { useAnswer, useRefetched } from "../state/refetched";
import { LastError } from "../ui/last-error";
import { Panel, StateBadge } from "../ui/parts";
import { RelativeTime } from "../ui/relative-time";

export function Backups() {
  const plans = useRefetched<BackupPlanView>("/api/v1/cluster/backups");
  if (plans === null || plans.length === 0) return null;
  return (
    <Panel title="Backups">
      <table className="rows cards-when-narrow">
        <thead>
          <tr>
            <th>destination</th>
            <th>state</th>
            <th>last backup</th>
            <th>last error</th>
          </tr>
        </thead>
        <tbody>
          {plans.map((plan) => (
            <tr key={plan.to}>
              <td>
                <code>{plan.to}</code>
              </td>
              <td data-label="state">
                <StateBadge {...standing(plan)} />
              </td>
              <td data-label="last backup">
                {plan.done_ms === 0 ? "never" : <RelativeTime ms={plan.done_ms} />}
                {plan.volume_gaps.map((gap) => (
                  <div key={`${gap.namespace}/${gap.name}`} className="last-error">
                    Lacks volume {gap.name}
                    {gap.namespace !== "default" && ` in ${gap.namespace}`}
                    {gap.snapshot_ms > 0 && <> since its snapshot <RelativeTime ms={gap.snapshot_ms} /></>}
                  </div>
                ))}
                {plan.volume_gap_count > plan.volume_gaps.length && <div className="last-error">and {plan.volume_gap_count - plan.volume_gaps.length} more</div>}
              </td>
              <td data-label="last error">
                <LastError of={{ ...plan, problem: plan.problem || leftOut(plan), last_error_ms: plan.failed_ms }} />
              </td>
            </tr>
          ))}
        </tbody>
      </table>
      <RecoveryKey />
    </Panel>
  );
}

function RecoveryKey() {
  const status = useAnswer<KeyringStatus>("/api/v1/cluster/keyring").answer;
  if (status === null || !status.has_keys) return null;
  if (status.is_in_backups) return <p>Backups include the key ring, encrypted for the recovery key <code>{status.recovery_key.slice(0, 12)}…</code></p>;
  return (
    <p className="problem">
      Backups do not include the key ring, which a restore needs for secrets and certificates. Create a recovery key with <code>titan cluster recovery-key create</code>.
    </p>
  );
}

function standing(plan: BackupPlanView) {
  if (plan.problem !== "") return { state: "FAILED", label: "failing" };
  return plan.done_ms === 0 ? { state: "RUNNING", label: "running" } : { state: "COMPLETED", label: "active" };
}

function leftOut(plan: BackupPlanView): string {
  return plan.left_out_count === 0 ? "" : `Files left out because no master has them: ${plan.left_out_count}`;
}
