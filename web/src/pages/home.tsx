// Home: what needs people, what ran and will run, what runs now, and on what.

import { Link } from "wouter";
import type { Activity } from "../api/activity";
import { MastersLine, Slots } from "../home/capacity";
import { NeedsYou } from "../home/needs-you";
import { Ribbon } from "../home/ribbon";
import { Running } from "../home/running";
import { useIsWall, useWakeLock } from "../home/wall";
import { useTimeText } from "../state/now";
import { setParams } from "../state/params";
import { useLatest } from "../state/refetched";
import { PauseBars } from "./pause-bar";

export function Home() {
  const isWall = useIsWall();
  const sinceMs = useTimeText((nowMs) => String(new Date(nowMs).setHours(-24, 0, 0, 0))); // when yesterday began
  const { answer: activity, problem } = useLatest<Activity>(`/api/v1/activity?since_ms=${sinceMs}`);
  useWakeLock(isWall);
  return (
    <div className="home">
      <header className="page-head">
        <h1>{isWall ? "Titan" : "Home"}</h1>
        <span className="spacer" />
        <Link href="/cluster">
          <MastersLine />
        </Link>
        <button type="button" className="wall-switch" onClick={() => setParams({ wall: isWall ? "" : "1" })}>
          {isWall ? "Leave wall view" : "Wall view"}
        </button>
      </header>
      {problem !== "" && <p className="problem">{problem}</p>}
      <PauseBars />
      <div className="home-panels">
        {/* Two columns of their own: runs that come and go move nothing in the other one. */}
        <div>
          <NeedsYou activity={activity} />
          {isWall ? <Slots /> : <Ribbon />}
        </div>
        <div>
          {isWall ? <Ribbon /> : <Slots />}
          <Running activity={activity} />
        </div>
      </div>
    </div>
  );
}
