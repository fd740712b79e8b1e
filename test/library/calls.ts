import type { Client } from "lockstep"
import { Account, CreditAccount, Poll } from "./accounts.ts"
import { Books, Films, Outbox } from "./shelves.ts"
import { Article, Courier, Money, Point, Settings, Till } from "./shops.ts"

/** Ten classes that one group hosts. */
export const CLASSES = [Books, Films, Outbox, Account, CreditAccount, Poll, Till, Courier, Settings, Article]

/** Calls each class through its typed client, and returns the results. */
export async function callAll(client: Client): Promise<Readonly<Record<string, unknown>>> {
  const books = client.actor(Books, "b")
  const films = client.actor(Films, "f")
  const pages: number = (await books.put("1", { title: "Emma", pages: 474 })) + (await books.take("1")).pages
  await films.put("1", { title: "Metropolis", minutes: 153 })
  const minutes: number | undefined = (await films.find("1"))?.minutes

  const outbox = client.actor(Outbox, "o")
  await outbox.send({ to: "ada@example.com", text: "later" })
  await outbox.send({ to: "ada@example.com", text: "first", urgent: true })
  const first: string | undefined = (await outbox.next())?.text

  const account = client.actor(Account, "a")
  await account.deposit(5n)
  const refused: unknown = await account.withdraw(6n).catch((error: unknown) => error)
  const credit = client.actor(CreditAccount, "c")
  const left: bigint = await credit.withdraw(6n)

  const poll = client.actor(Poll, "p")
  await poll.vote("yes")
  const by: string = await poll.close()
  const closed: unknown = await poll.vote("no").catch((error: unknown) => error)

  const till = client.actor(Till, "t")
  const euro = new Money({ cents: 100, currency: "EUR" })
  await till.sell(euro)
  const sold: string = await till.sell(euro, 3)
  const doubled: number = (await till.total("EUR")).times(2).cents
  const travelled: number = await client.actor(Courier, "c").drive(new Point({ x: 3, y: 4 }))

  const settings = client.actor(Settings, "s")
  const limit: number = await settings.set("limit", 7)
  const owner: string = await settings.set("owner", "ada", "she asked")
  const read: readonly [number, string] = [await settings.get("limit"), await settings.get("owner")]

  const article = client.actor(Article, "a")
  await article.restock("expiresAt", new Date(7))
  const expiresAt: Date | string | number | null = await article.read("expiresAt")

  return {
    shelves: [pages, minutes, first],
    accounts: [codeOf(refused), await account.total(), left, await credit.statement()],
    poll: [by !== "", codeOf(closed)],
    shops: [sold, doubled, travelled, expiresAt],
    settings: [limit, owner, ...read],
  }
}

function codeOf(error: unknown): unknown {
  return error instanceof Error && "code" in error ? error.code : error
}
