// Scaling, restarting, rolling back and stopping a service, each after a question.

import { useState, type ReactNode } from "react";
import type { ServiceRevision, ServiceStatus } from "../api/types";
import { useLive } from "../state/live";
import { Allowed } from "../ui/allowed";
import { Confirm } from "../ui/confirm";
import { serviceApi } from "./words";

interface Props {
  readonly service: ServiceStatus;
  readonly onClose: () => void;
}

export function MayChange({ service, children }: { readonly service: ServiceStatus; readonly children: ReactNode }) {
  return (
    <Allowed to="submit" thing={{ kind: "submit", name: service.replicas[0]?.run_name ?? service.name }}>
      {children}
    </Allowed>
  );
}

export function ServiceActions({ service }: { readonly service: ServiceStatus }) {
  const { client } = useLive();
  const [asked, setAsked] = useState<"" | "scale" | "restart" | "stop">("");
  const close = () => setAsked("");
  const whyNot = service.rollout !== "" ? "A rollout is in progress" : "";
  const stop = async () => {
    // The version of a rollout first, or it would take over.
    const now = await client.get<ServiceStatus>(`${serviceApi(service.name)}/status`);
    const others = new Set(now.replicas.map((one) => one.run).filter((run) => run !== now.run));
    for (const run of [...others, now.run]) {
      await client.change("POST", `/api/v1/runs/${run}/services/${encodeURIComponent(service.name)}/stop`);
    }
  };
  return (
    <div className="actions">
      <MayChange service={service}>
        <button type="button" onClick={() => setAsked("scale")}>
          Scale…
        </button>
        <button type="button" className="primary" disabled={whyNot !== ""} title={whyNot || undefined} onClick={() => setAsked("restart")}>
          Restart…
        </button>
        <button type="button" className="danger" onClick={() => setAsked("stop")}>
          Stop…
        </button>
      </MayChange>
      {asked === "scale" && <Scale service={service} onClose={close} />}
      {asked === "restart" && (
        <Confirm title={`Restart ${service.name}?`} verb="Restart" isDanger={false} onClose={close} act={() => client.change("POST", `${serviceApi(service.name)}/restart`)}>
          Replicas are replaced one at a time with the same version. A service with a volume or a fixed port may be down briefly.
        </Confirm>
      )}
      {asked === "stop" && (
        <Confirm title={`Stop ${service.name}?`} verb="Stop" onClose={close} act={stop}>
          All replicas stop serving requests and are not restarted. Volumes are kept.
        </Confirm>
      )}
    </div>
  );
}

function Scale({ service, onClose }: Props) {
  const { client } = useLive();
  const [min, setMin] = useState(String(service.min));
  const [max, setMax] = useState(service.max > service.min ? String(service.max) : "");
  const body = { min: Number(min), max: Number(max || min) };
  return (
    <Confirm title={`Scale ${service.name}`} verb="Scale" isDanger={false} isReady={min !== ""} onClose={onClose} act={() => client.change("POST", `${serviceApi(service.name)}/scale`, body)}>
      <div className="pair">
        <label>
          Replicas
          <input type="number" min={max === "" ? 1 : 0} required value={min} onChange={(event) => setMin(event.target.value)} />
        </label>
        <label>
          Autoscale up to
          <input type="number" min={min} placeholder="off" value={max} onChange={(event) => setMax(event.target.value)} />
        </label>
      </div>
    </Confirm>
  );
}

export function Rollback({ service, to, onClose }: Props & { readonly to: ServiceRevision }) {
  const { client } = useLive();
  const act = () => client.change("POST", `${serviceApi(service.name)}/rollback`, { revision: to.revision });
  return (
    <Confirm title={`Roll ${service.name} back to revision ${to.revision}?`} verb="Roll back" onClose={onClose} act={act}>
      Its code and settings are deployed as a new revision. Data in volumes is not rolled back.
    </Confirm>
  );
}
