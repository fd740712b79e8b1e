import { DatabaseError, type Pool } from "pg"
import type { Store } from "./suite.ts"
import { FIELDS } from "./ycsb.ts"

/** Executes each operation as one prepared statement, in one round trip. Retries it after a conflict. */
export function sqlStore(pool: Pool, onRetry: () => void): Store {
  return async ([operation, key, ...args]) => {
    const name = operation === "update" ? `field${String(args.shift())}` : operation
    const query = { name, text: STATEMENTS[name] ?? "", values: [key, ...args.flat()] }
    // `pool.query` would close its connection after each conflict.
    const connection = await pool.connect()
    try {
      for (;;)
        try {
          const [row] = (await connection.query({ ...query, rowMode: "array" })).rows
          return row?.length === 1 ? row[0] : row
        } catch (cause) {
          if (!(cause instanceof DatabaseError && CONFLICTS.has(cause.code))) throw cause
          onRetry()
        }
    } finally {
      connection.release()
    }
  }
}

/** The SQLSTATE codes of a serialization failure and of a deadlock. */
const CONFLICTS: ReadonlySet<string | undefined> = new Set(["40001", "40P01"])

const COLUMNS = Array.from({ length: FIELDS }, (_, i) => `field${i}`)

const STATEMENTS: Readonly<Record<string, string>> = {
  insert: `insert into users values ($1, ${COLUMNS.map((_, i) => `$${i + 2}`).join()})`,
  read: `select ${COLUMNS.join()} from users where key = $1`,
  ...Object.fromEntries(COLUMNS.map((name) => [name, `update users set ${name} = $2 where key = $1`])),
  open: "insert into customers values ($1, $2, $2)",
  balance: "select savings, checking from customers where id = $1",
  depositChecking: "update customers set checking = checking + $2::int where id = $1 returning $2::int",
  transactSavings:
    "update customers set savings = savings + $2::int where id = $1 and savings + $2::int >= 0 returning $2::int",
  writeCheck: `update customers set checking = checking - $2::int - 100 * (savings + checking < $2)::int
    where id = $1 returning -$2::int - 100 * (savings + checking < 0)::int`,
  amalgamate: "select amalgamate($1, $2)",
  sendPayment: "select send_payment($1, $2, $3)",
}

/** Free space in each page lets updates skip the index. Locks in the order of ids prevent deadlocks. */
export const SCHEMA = `
create table users (key text primary key, ${COLUMNS.map((name) => `${name} text`).join()}) with (fillfactor = 70);
create table customers (id int primary key, savings bigint, checking bigint) with (fillfactor = 70);

create function amalgamate(payer int, payee int) returns int language plpgsql as $$ begin
  perform from customers where id in (payer, payee) order by id for update;
  update customers set checking = checking + (select savings + checking from customers where id = payer)
    where id = payee;
  update customers set savings = 0, checking = 0 where id = payer;
  return 0;
end $$;

create function send_payment(payer int, payee int, cents int) returns int language plpgsql as $$ begin
  perform from customers where id = payer and checking >= cents;
  if not found then return 0; end if;
  perform from customers where id in (payer, payee) order by id for update;
  update customers set checking = checking - cents where id = payer and checking >= cents;
  if found then update customers set checking = checking + cents where id = payee; end if;
  return 0;
end $$;
`
