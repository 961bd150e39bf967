// Services: what is kept alive, where it answers, and how it fares.

import { useState } from "react";
import { Link } from "wouter";
import type { ServiceView } from "../api/types";
import { useLive } from "../state/live";
import { useRefetched } from "../state/refetched";
import { Allowed } from "../ui/allowed";
import { Confirm } from "../ui/confirm";
import { WorkerName } from "../ui/fact";
import { Empty, StateBadge } from "../ui/parts";
import { RelativeTime } from "../ui/relative-time";

const LOOKS: Readonly<Record<string, string>> = { healthy: "COMPLETED", starting: "RUNNING", unhealthy: "FAILED", "crash-loop": "DEAD" };

export function Services() {
  const { client } = useLive();
  const [stopping, setStopping] = useState<ServiceView | null>(null);
  const services = useRefetched<ServiceView>("/api/v1/services");
  if (services === null) return <Empty>Loading…</Empty>;
  const stop = (service: ServiceView) => client.change("POST", `/api/v1/runs/${service.run}/services/${encodeURIComponent(service.name)}/stop`);
  return (
    <>
      <h1>Services</h1>
      {stopping !== null && (
        <Confirm title={`Stop ${stopping.name}?`} verb="Stop" act={() => stop(stopping)} onClose={() => setStopping(null)}>
          It stops serving requests and is not restarted.
        </Confirm>
      )}
      {services.length === 0 ? (
        <Empty>
          No services. A job with <code>type: service</code> is kept alive until it is stopped.
        </Empty>
      ) : (
        <table className="rows cards-when-narrow">
          <thead>
            <tr>
              <th>service</th>
              <th>health</th>
              <th>address</th>
              <th>worker</th>
              <th className="number">restarts</th>
              <th>since</th>
              <th>run</th>
              <td />
            </tr>
          </thead>
          <tbody>
            {services.map((service) => (
              <tr key={`${service.run}/${service.name}`}>
                <td>
                  {service.name} {service.version !== "" && <span className="tag">{service.version}</span>}
                </td>
                <td title={service.reason} data-label="health">
                  <StateBadge state={LOOKS[service.health] ?? service.state} label={service.health || service.state.toLowerCase()} />
                </td>
                <td data-label="address" className="word">
                  <code>{service.address || "–"}</code>
                </td>
                <td data-label="worker">{service.worker === "" ? "–" : <WorkerName id={service.worker} />}</td>
                <td className="number" data-label="restarts">{service.restarts}</td>
                <td data-label="since"><RelativeTime ms={service.since_ms} /></td>
                <td data-label="run">
                  <Link href={`/runs/${service.run}`}>{service.run_name}</Link>
                </td>
                <td>
                  <Allowed to="submit" thing={{ kind: "submit", name: service.run_name }}>
                    <button type="button" className="danger" onClick={() => setStopping(service)}>
                      Stop
                    </button>
                  </Allowed>
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
    </>
  );
}
