/** A request for exclusive access to some actors. `begin` is called once all of their locks are held. */
interface ActorLockRequest {
  readonly actors: ReadonlyArray<{ readonly id: string }>
  begin(): void
}

/**
 * Per-actor FIFO locks: each actor runs one execution at a time. Executions that share no actor do not wait
 * for each other.
 */
export class ActorLocks {
  readonly #queues = new Map<string, Array<Waiter>>()
  /**
   * The current lock request, as long as no other request has overlapped with it. As an optimisation, this
   * request is added to the per-actor queues only when a second request arrives. If all commands are
   * synchronous, requests never overlap.
   */
  #alone: Waiter | undefined

  /**
   * Requests the locks on some actors. Calls the request's `begin()` as soon as all earlier requests on those
   * actors have ended, which may be immediately. The returned `end()` releases the locks, or cancels the
   * request if it is still waiting.
   */
  add(turn: ActorLockRequest): { end(): void } {
    const waiting: Waiter = { turn, blockedBy: 0 }
    const end = (): void => this.#end(waiting)
    const isAlone = this.#alone === undefined && this.#queues.size === 0
    if (this.#alone !== undefined) this.#enqueue(this.#alone)
    this.#alone = isAlone ? waiting : undefined
    if (!isAlone) this.#enqueue(waiting)
    if (waiting.blockedBy === 0) turn.begin()
    return { end }
  }

  /** Whether a request holds this actor's lock. */
  has(id: string): boolean {
    return this.#queues.has(id) || this.#alone?.turn.actors.some((actor) => actor.id === id) === true
  }

  #enqueue(waiting: Waiter): void {
    for (const { id } of waiting.turn.actors) {
      const queue = this.#queues.get(id)
      if (queue === undefined) this.#queues.set(id, [waiting])
      else {
        queue.push(waiting)
        waiting.blockedBy++
      }
    }
  }

  #end(ended: Waiter): void {
    if (ended === this.#alone) {
      this.#alone = undefined
      return
    }
    const ready: Array<Waiter> = []
    for (const { id } of ended.turn.actors) {
      const queue = this.#queues.get(id) ?? []
      const at = queue.indexOf(ended)
      queue.splice(at, 1)
      const [next] = queue
      if (next === undefined) this.#queues.delete(id)
      else if (at === 0 && --next.blockedBy === 0) ready.push(next)
    }
    for (const next of ready) next.turn.begin()
  }
}

interface Waiter {
  readonly turn: ActorLockRequest
  blockedBy: number
}
