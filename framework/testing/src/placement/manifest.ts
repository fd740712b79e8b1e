import type { PoolMember } from "@lockstep/replication"
import type { MembershipChange } from "../cluster/operator.ts"
import type { SimulatedHost } from "./host.ts"
import { type PlacedScenario, zoneShareOf } from "./scenario.ts"

/** The machines that the operator wants to use: in each zone, either the first half of those that live, or all. */
export class SimulatedManifest {
  readonly #zones: ReadonlyArray<{ readonly hosts: Array<SimulatedHost>; usesAll: boolean }>
  readonly #share: number

  constructor(scenario: PlacedScenario, all: ReadonlyArray<SimulatedHost>) {
    this.#share = zoneShareOf(scenario)
    this.#zones = Array.from(Map.groupBy(all, ({ zone }) => zone).values(), (hosts) => ({
      hosts,
      usesAll: false,
    }))
  }

  get pool(): ReadonlyArray<PoolMember> {
    return this.#zones
      .flatMap(({ hosts, usesAll }) =>
        hosts.filter(({ isDead }) => !isDead).slice(0, usesAll ? undefined : this.#share),
      )
      .map(({ name, zone }) => ({ name, host: name, zone: `z${zone}` }))
  }

  /** Changes the zone `target`, or all zones. A second replacement brings the first machines back. */
  edit({ kind, target }: MembershipChange): void {
    for (const zone of this.#zones.filter((_, index) => index === (target ?? index))) {
      zone.usesAll = kind === "add"
      if (kind === "replace") zone.hosts.reverse()
    }
  }
}
