// Where the jobs of the constructor stand. Once a hand has changed the canvas they keep their places, and new ones go
// where there is room.

import { layOut, NODE_HEIGHT, NODE_WIDTH, type Spot, type Vertex } from "../graph/layout";

export type Spots = Readonly<Record<string, Spot>>;

/** The corners of what is seen of the canvas. */
export type Sight = readonly [topLeft: Spot, bottomRight: Spot];

const STEP = { x: NODE_WIDTH + 56, y: NODE_HEIGHT + 26 };
const GAP = 20;
const GRID = 8;

export function isLaidOut(jobs: readonly Vertex[], placed: Spots): boolean {
  return !jobs.some((job) => Object.hasOwn(placed, job.id));
}

export function spotsOf(jobs: readonly Vertex[], placed: Spots): Record<string, Spot> {
  if (isLaidOut(jobs, placed)) return Object.fromEntries(layOut(jobs));
  const ids = new Set(jobs.map((job) => job.id));
  const spots = Object.fromEntries(Object.entries(placed).filter(([id]) => ids.has(id)));
  for (const job of jobs) if (!Object.hasOwn(spots, job.id)) spots[job.id] = spotAfter(job.parents, spots);
  return spots;
}

/** To the right of the parents, or in the first column; as far down as it takes. */
function spotAfter(parents: readonly string[], spots: Spots): Spot {
  const taken = Object.values(spots).sort((a, b) => a.x - b.x);
  const parent = parents.flatMap((id) => spots[id] ?? []).sort((a, b) => b.x - a.x)[0];
  const spot = parent === undefined ? { x: 0, y: 0, ...taken[0] } : { x: parent.x + STEP.x, y: parent.y };
  while (covered(spot, taken) > 0) spot.y += STEP.y;
  return spot;
}

/** For a new job: the nearest place in sight, a free one if there is any. */
export function spotInSight(parents: readonly string[], spots: Spots, [from, to]: Sight): Spot {
  const taken = Object.values(spots);
  const wanted = taken.length === 0 ? { x: from.x, y: (from.y + to.y - NODE_HEIGHT) / 2 } : spotAfter(parents, spots);
  const last = { x: to.x - NODE_WIDTH, y: to.y - NODE_HEIGHT };
  if (from.x <= wanted.x && wanted.x <= last.x && from.y <= wanted.y && wanted.y <= last.y) return wanted;
  const step = Math.max(GRID, (to.x - from.x) / 100);
  let best = { spot: from, cost: Infinity };
  for (let x = from.x; x <= last.x; x += step) {
    for (let y = from.y; y <= last.y; y += step) {
      const cost = 1000 * covered({ x, y }, taken) + Math.hypot(x - wanted.x, y - wanted.y);
      if (cost < best.cost) best = { spot: { x: Math.round(x), y: Math.round(y) }, cost };
    }
  }
  return best.spot;
}

/** The area of other boxes, and of the gaps around them, that a box there would cover. */
function covered(spot: Spot, taken: readonly Spot[]): number {
  const overlap = (size: number, distance: number) => Math.max(0, size + GAP - Math.abs(distance));
  return taken.reduce((sum, { x, y }) => sum + overlap(NODE_WIDTH, spot.x - x) * overlap(NODE_HEIGHT, spot.y - y), 0);
}
