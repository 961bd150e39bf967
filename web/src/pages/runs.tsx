// All runs that the cluster keeps. A master answers the filter, and the address holds it.

import type { ChangeEvent } from "react";
import { Link } from "wouter";
import type { DetachedTask } from "../api/activity";
import { DetachedTasks } from "../runs/detached";
import { PERIODS, filterOf } from "../runs/filter";
import { ORIGINS } from "../runs/origin";
import { SavedFilters } from "../runs/saved";
import { RunTable } from "../runs/table";
import { setParams, useParams } from "../state/params";
import { useRefetched } from "../state/refetched";

const STATES = ["running", "waiting", "pending", "completed", "failed", "cancelled"];

export function Runs() {
  const params = useParams();
  const filter = filterOf(params);
  const tasks = useRefetched<DetachedTask>("/api/v1/activity/detached") ?? [];
  const isGrouped = filter === "" && tasks.length > 0;
  const field = (name: string, cleared: Readonly<Record<string, string>> = {}) => ({
    value: params.get(name) ?? "",
    onChange: (event: ChangeEvent<HTMLInputElement | HTMLSelectElement>) => setParams({ ...cleared, [name]: event.target.value }),
  });
  return (
    <div className="runs-page">
      <header className="page-head">
        <h1>Runs{params.has("name") && ` of ${params.get("name")}`}{params.has("version") && `, version ${params.get("version")}`}</h1>
        <SavedFilters filter={filter} />
        {filter !== "" && <Link href="/runs">Clear filter</Link>}
      </header>
      <form className="filters" role="search" onSubmit={(event) => event.preventDefault()}>
        <input type="search" placeholder="name, id, parameter or label=value" aria-label="Filter by name, id, agent run, parameter or label" {...field("filter")} />
        <select aria-label="State" {...field("state")} value={params.get("state")?.toLowerCase() ?? ""}>
          <option value="">all states</option>
          {STATES.map((each) => (
            <option key={each}>{each}</option>
          ))}
        </select>
        <select aria-label="Origin" {...field("origin")} value={params.get("origin")?.split(":")[0] ?? ""}>
          <option value="">any origin</option>
          {Object.entries(ORIGINS).map(([origin, words]) => (
            <option key={origin} value={origin}>
              {words}
            </option>
          ))}
        </select>
        <input placeholder="user" aria-label="User" size={10} {...field("person")} />
        <select aria-label="Period" {...field("within", { from: "", to: "" })}>
          <option value="">{params.has("from") || params.has("to") ? "custom range" : "any time"}</option>
          {[...PERIODS].map(([name, { words }]) => (
            <option key={name} value={name}>
              {words}
            </option>
          ))}
        </select>
        <span className="days">
          <input type="date" aria-label="Start date" {...field("from", { within: "" })} /> to <input type="date" aria-label="End date" {...field("to", { within: "" })} />
        </span>
      </form>
      {isGrouped && <DetachedTasks tasks={tasks} />}
      <RunTable filter={filter} hidesDetached={isGrouped} />
    </div>
  );
}
