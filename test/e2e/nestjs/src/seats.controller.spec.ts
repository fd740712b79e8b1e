import type { INestApplication } from "@nestjs/common"
import { Test } from "@nestjs/testing"
import { LockstepClient } from "lockstep/nest"
import { createInMemoryClient } from "lockstep/testing"
import request from "supertest"
import { AppModule } from "./app.module"
import { Seats } from "./seats"

let app: INestApplication
const logger = { log: jest.fn(), warn: jest.fn(), error: jest.fn() }
const book = (flight: string, passenger: unknown) =>
  request(app.getHttpServer()).post(`/flights/${flight}/seats`).send({ passenger })

beforeEach(async () => {
  const client = createInMemoryClient([Seats], { isUndecided: ({ key }) => key === "slow" })
  const module = await Test.createTestingModule({ imports: [AppModule] })
    .overrideProvider(LockstepClient)
    .useValue(client)
    .compile()
  app = await module.createNestApplication({ logger }).init()
  logger.error.mockClear()
})
afterEach(() => app.close())

it("injects the client, and answers an ActorError with 409 and its data", async () => {
  await book("a", "ada").expect(201, { seat: 1 })
  await book("a", "grace").expect(201, { seat: 2 })
  const { body } = await book("a", "edsger").expect(409).expect("content-type", "application/problem+json")
  expect(body).toMatchObject({ code: "FullyBooked", tookEffect: "no", data: { price: { $bigint: "1200" } } })
  expect(logger.error).not.toHaveBeenCalled()
})

it("answers an invalid argument with 400", async () => {
  expect((await book("a", 7).expect(400)).body).toMatchObject({ code: "InvalidArgument", tookEffect: "no" })
})

it("says that the outcome is unknown if too few replicas reply", async () => {
  const { body } = await book("slow", "ada").expect(503).expect("retry-after", "1")
  expect(body).toMatchObject({ code: "NoQuorum", tookEffect: "unknown" })
})

it("answers a defect of the class with 500, and logs it", async () => {
  const { body } = await request(app.getHttpServer()).post("/flights/a/clock").expect(500)
  expect(body).toMatchObject({ code: "ActorFailed" })
  expect(String(logger.error.mock.calls[0])).toContain("Nondeterminism")
})

it("leaves other exceptions to Nest", async () => {
  await request(app.getHttpServer())
    .get("/flights/a/seats")
    .expect(404, { statusCode: 404, message: "Not Found" })
  await request(app.getHttpServer())
    .get("/flights/a/bug")
    .expect(500, { statusCode: 500, message: "Internal server error" })
})
