import { isSamePosition } from "./batch.ts"
import type { MessagingEntry, OutboxChange } from "./entry.ts"
import type { OutboxSettings } from "./settings.ts"
import type { Delivery } from "./inbox.ts"
import type { WorkflowHooks } from "./outbox-ports.ts"
import type { MessageRouter } from "./message-router.ts"
import type { OutboxState } from "./outbox-state.ts"

// Replicas vote on the texts in this file, and store them. Change these texts only with `SEMANTICS_VERSION`.

/** Applies operators' changes to an outbox's settings, channels, runs and dead letters. */
export class OperatorChanges {
  readonly #state: OutboxState
  readonly #router: MessageRouter
  readonly #workflows: () => WorkflowHooks | undefined

  constructor(state: OutboxState, router: MessageRouter, workflows: () => WorkflowHooks | undefined) {
    this.#state = state
    this.#router = router
    this.#workflows = workflows
  }

  /** Applies an operator's entry. Returns false if it has no effect. */
  apply(entry: MessagingEntry): boolean {
    if (entry._tag !== "Change" || entry.revision !== this.#state.settings.revision + 1) return false
    const changed = this.#change(entry.change)
    this.#state.settingsRow.set("", {
      ...this.#state.settings,
      ...changed,
      revision: entry.revision,
      changeId: entry.id,
    })
    return true
  }

  /** Applies a change, and returns the settings that it replaces. */
  #change(change: OutboxChange): Partial<OutboxSettings> {
    const { inbound, deadLetters, leases } = this.#state
    switch (change._tag) {
      case "Link":
        return { links: change.links }
      case "Limits":
        return { limits: change.limits }
      case "Pause":
        if (!change.isPaused && this.#state.activeLeases.length > 0) leases.expire(Infinity)
        return { isPaused: change.isPaused }
      case "Lease":
        leases.grant(change, this.#state.nowMs)
        return {}
      case "Reset": {
        const cursor = inbound.cursorOf(change.from)
        if (!isSamePosition(cursor, change.expected)) return {}
        // The cursor keeps its timestamp, so no batch that it has passed can execute again.
        inbound.moveCursor(change.from, { ...change.to, timeUs: cursor.timeUs })
        inbound.clearCounts()
        return {}
      }
      case "EnableWorkflows":
        this.#state.features.set("workflows", true)
        return {}
      case "Terminate":
        this.#workflows()?.act("terminate", change.token)
        return {}
      case "Runs":
        for (const token of change.tokens) this.#workflows()?.act(change.action, token)
        return {}
      case "Probe":
        for (const token of change.tokens) this.#workflows()?.probe(token, change.group)
        return {}
      case "Retry":
      case "Drop":
        for (const number of change.letters) {
          const delivery = deadLetters.rows.get(number)?.delivery
          deadLetters.rows.delete(number)
          if (delivery !== undefined && change._tag === "Retry") this.#retry(delivery)
        }
        return {}
    }
  }

  #retry(delivery: Delivery): void {
    const { routes, address, definitions } = this.#state
    const missed = delivery.message.kind === "recurring" ? delivery.message.missed : 0
    const message = { ...delivery.message, hops: 0, missed }
    // A timer that fired after its link was removed has never left its sender.
    const isUnsent = delivery.senderGroup === address.group && !definitions.has(message.type)
    const named = /^undo\/([^/]+)/.exec(delivery.id)?.[1]
    const undone = routes.linkTo(named ?? "")?.group
    const group = undone ?? (isUnsent ? routes.groupOf({ type: message.type }) : undefined)
    if (group !== undefined) return void this.#router.route(group, message)
    const next = { ...delivery, number: ++this.#state.counter, message }
    if (named === undefined || !isUnsent || !this.#state.rules.buriesUnlinkedRetries)
      return this.#router.accept(next)
    this.#router.bury(next, {
      code: "Unlinked",
      detail: `${message.type} is neither in this group nor in a linked one`,
    })
  }
}
