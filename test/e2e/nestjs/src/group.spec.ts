import { Test } from "@nestjs/testing"
import { Command, crdt, leaderless, multiMaster, PNCounter, primaryBackup, Query, Replicated } from "lockstep"
import { develop, type Development } from "lockstep/develop"
import { connectDynamic } from "lockstep/dynamic"
import { serveGateway } from "lockstep/gateway"
import { LockstepClient, LockstepModule } from "lockstep/nest"
import { YDoc } from "lockstep/yjs"
import request from "supertest"
import * as Y from "yjs"
import { AppModule, Settings } from "./app.module"
import { Seats } from "./seats"

@Replicated({
  name: "Visits",
  version: 1,
  group: "visits",
  mode: primaryBackup({ replication: "synchronous" }),
})
class Visits {
  count = 0

  @Command()
  async add(): Promise<number> {
    return (this.count += await Promise.resolve(1))
  }
}

@Replicated({
  name: "Likes",
  version: 1,
  group: "likes",
  mode: leaderless({ n: 3, r: 2, w: 2, conflicts: crdt() }),
})
class Likes {
  readonly count = new PNCounter()

  @Command()
  add(): number {
    this.count.add(1)
    return this.count.value
  }
}

@Replicated({ name: "Notes", version: 1, group: "notes", mode: multiMaster({ conflicts: crdt() }) })
class Notes {
  readonly page = new YDoc()

  @Command()
  add(text: string): void {
    this.page.doc.getArray("notes").push([new Y.Text(text)])
  }

  @Query()
  all(): unknown {
    return this.page.doc.getArray("notes").toJSON()
  }
}

jest.setTimeout(60_000)
let group: Development
const warnings: Array<string> = []

beforeAll(async () => {
  group = await develop([Seats, Visits, Likes, Notes], {
    onEvent: (event) => event.event === "build-warning" && warnings.push(event.detail),
  })
})
afterAll(() => group.close())

it("connects with options from another provider, and closes the client with the application", async () => {
  const module = await Test.createTestingModule({ imports: [AppModule] })
    .overrideProvider(Settings)
    .useValue({ servers: group.servers })
    .compile()
  const app = await module.createNestApplication().init()
  const seats = app.get(LockstepClient).actor(Seats, "a")
  await request(app.getHttpServer())
    .post("/flights/a/seats")
    .send({ passenger: "ada" })
    .expect(201, { seat: 1 })
  expect(await seats.passengers()).toEqual(["ada"])
  await app.close()
  await expect(seats.passengers()).rejects.toThrow(/closed/)
})

it("calls classes of the other three modes", async () => {
  const imports = [LockstepModule.forRoot({ servers: group.servers })]
  const module = await Test.createTestingModule({ imports }).compile()
  const client = module.get(LockstepClient)
  expect([await client.actor(Visits, "a").add(), await client.actor(Likes, "a").add()]).toEqual([1, 1])
  await client.actor(Notes, "a").add("hello")
  expect(await client.actor(Notes, "a").all()).toEqual(["hello"])
  await module.close()
})

it("includes the modules that a class requires in its build", () => {
  expect(new Set(warnings).size).toBe(1)
  expect(warnings[0]).toContain("prices.ts loads a module whose name is only known at run time")
})

it("calls by name, and through the gateway", async () => {
  const client = await connectDynamic({ servers: group.servers })
  const gateway = await serveGateway({ connect: { servers: group.servers }, callers: "open", port: 0 })
  try {
    expect(await client.call("Seats", "b", "book", ["ada"])).toMatchObject({ result: 1 })
    await request(gateway.url).post("/actors/Seats/b/book").send({ passenger: "grace" }).expect(200)
    await request(gateway.url).post("/actors/Seats/b/book").send({ passenger: "edsger" }).expect(409)
    await request(gateway.url).post("/actors/Seats/b/book").type("json").send("{").expect(400)
  } finally {
    await Promise.all([client.close(), gateway.close()])
  }
})
