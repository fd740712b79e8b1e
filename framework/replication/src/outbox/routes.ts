import type { ActorDefinition, MessageRoutes } from "@lockstep/actor"
import type { GroupName } from "@lockstep/core"
import type { Link } from "./settings.ts"

/** The groups that a partition can reach: its own, and the linked ones. */
export class Routes implements MessageRoutes {
  readonly own: GroupName
  readonly #links: ReadonlyArray<Link>

  /** `own` describes the partition's own group. */
  constructor(own: Link, links: ReadonlyArray<Link>) {
    this.own = own.group
    this.#links = [own, ...links.filter(({ group }) => group !== own.group)]
  }

  get all(): ReadonlyArray<Link> {
    return this.#links
  }

  linkTo(group: string): Link | undefined {
    return this.#links.find((link) => link.group === group)
  }

  groupOf({ type, group }: Pick<ActorDefinition, "type" | "group">): GroupName | undefined {
    const host = this.#links.find(({ classes }) => classes.includes(type))
    return (group === undefined || host?.group === this.own ? host : this.linkTo(group))?.group
  }
}
