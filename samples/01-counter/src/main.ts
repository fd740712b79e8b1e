import { Command, connect, Replicated } from "lockstep"
import { develop } from "lockstep/develop"

@Replicated({ name: "Counter" })
class Counter {
  value = 0

  @Command()
  increment(): number {
    this.value += 1
    return this.value
  }
}

// Starts a local nats-server and three replicas. In production they are separate programs.
await using group = await develop([Counter])
await using client = await connect({ servers: group.servers })

const visits = client.actor(Counter, "visits")
console.log(await visits.increment(), await visits.increment(), await visits.increment())
