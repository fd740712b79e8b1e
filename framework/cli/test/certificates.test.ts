import { execFileSync } from "node:child_process"
import { X509Certificate } from "node:crypto"
import { existsSync, readFileSync, rmSync } from "node:fs"
import { describe, expect, it } from "vitest"
import { type CaRotationStep, rotateCa } from "../src/keys/ca-rotation.ts"
import { generateMissingKeys } from "../src/keys/keys.ts"
import { readManifest } from "../src/manifest/read.ts"
import { Project } from "./program.ts"

const P256 = "-newkey ec -pkeyopt ec_paramgen_curve:P-256"
const MANIFEST = {
  group: "bank",
  actors: "actors.js",
  log: { copies: 1, servers: [{ name: "n0", host: "localhost" }] },
  replicas: [{ name: "r0", host: "localhost" }],
  tls: { ca: "ca.pem" },
}

/** A project whose CA is made with openssl, as a company's would be. */
class Company extends Project {
  constructor() {
    super({ "lockstep.yaml": JSON.stringify(MANIFEST), "keys/.gitignore": "" })
  }

  openssl(words: string): string {
    return execFileSync("openssl", words.split(" "), { cwd: this.folder, stdio: "pipe" }).toString()
  }

  createAuthority(options: string): void {
    this.openssl(`req -x509 -nodes -keyout keys/ca.key -out ca.pem -subj /O=Company/CN=CA ${options}`)
  }

  createIntermediate(): void {
    this.openssl(`req -x509 -nodes -keyout root.key -out root.pem -subj /CN=Root ${P256}`)
    this.createAuthority(`${P256} -CA root.pem -CAkey root.key`)
  }

  read(name: string): string {
    return readFileSync(this.path(name), "utf8")
  }

  rotateCa(step: CaRotationStep): Promise<ReadonlyArray<string>> {
    return rotateCa(readManifest(this.path("lockstep.yaml")), step)
  }

  keys(): Promise<ReadonlyArray<string>> {
    return generateMissingKeys(readManifest(this.path("lockstep.yaml")))
  }
}

const identifier = (value: string) =>
  `-addext subjectKeyIdentifier=${value} -addext authorityKeyIdentifier=none`

describe("server certificates under a company's own CA", () => {
  it.each([
    ["a key identifier that is no SHA-1 of the key", `${P256} ${identifier("5a".repeat(20))}`],
    ["no key identifier", `${P256} ${identifier("none")}`],
    ["an RSA key", "-newkey rsa:2048"],
    ["a P-384 key", "-newkey ec -pkeyopt ec_paramgen_curve:P-384"],
    ["an Ed25519 key", "-newkey ed25519"],
  ])("verify if the CA has %s", async (_, options) => {
    using company = new Company()
    company.createAuthority(options)
    await company.keys()
    expect(company.openssl("verify -CAfile ca.pem keys/server-n0.pem")).toContain("OK")
    expect(await company.keys()).toEqual([])
  })

  it("include an intermediate CA, so that a client needs only the root", async () => {
    using company = new Company()
    company.createIntermediate()
    await expect(company.keys()).rejects.toThrow("lacks the certificate of its issuer (CN=Root)")
    company.write("ca.pem", company.read("root.pem") + company.read("ca.pem"))
    await company.keys()
    const verdict = company.openssl(
      "verify -CAfile root.pem -untrusted keys/server-n0.pem keys/server-n0.pem",
    )
    expect(verdict).toContain("OK")
  })

  it("are refused if the CA may not issue them", async () => {
    using company = new Company()
    company.createAuthority(`${P256} -addext nameConstraints=critical,permitted;DNS:company.example`)
    await expect(company.keys()).rejects.toMatchObject({
      kind: "refused",
      message: expect.stringContaining("clients would reject its certificates"),
    })
    expect(existsSync(company.path("keys/server-n0.pem"))).toBe(false)
  })

  it("are issued again if they carry another key identifier than the CA", async () => {
    using company = new Company()
    company.createAuthority(P256)
    await company.keys()
    company.openssl(`req -x509 -key keys/ca.key -out ca.pem -subj /O=Company/CN=CA ${identifier("5a5a")}`)
    expect(await company.keys()).toContain(company.path("keys/server-n0.pem"))
    expect(company.openssl("verify -CAfile ca.pem keys/server-n0.pem")).toContain("OK")
  })

  it("name the chart's Service once the manifest is for Kubernetes", async () => {
    using company = new Company()
    await company.keys()
    company.write(
      "lockstep.yaml",
      JSON.stringify({ ...MANIFEST, kubernetes: { image: "a", namespace: "pay" } }),
    )
    await company.keys()
    expect(new X509Certificate(company.read("keys/server-n0.pem")).subjectAltName).toBe(
      "DNS:localhost, DNS:bank-nats, DNS:bank-nats.pay, DNS:bank-nats.pay.svc, DNS:bank-nats.pay.svc.cluster.local",
    )
  })
})

describe("rotating the CA", () => {
  it("lets the files of neighbouring steps accept each other, and ends the trust in the old CA", async () => {
    using project = new Company()
    await project.keys()
    rmSync(project.path("keys/ca.key"))
    project.write("first.pem", project.read("keys/server-n0.pem"))
    for (const step of ["trust", "issue", "retire"] as const) {
      project.write("before/ca.pem", project.read("ca.pem"))
      project.write("before/server.pem", project.read("keys/server-n0.pem"))
      await project.rotateCa(step)
      expect(await project.keys()).toEqual([])
      for (const ca of ["ca.pem", "before/ca.pem"])
        project.openssl(`verify -CAfile ${ca} before/server.pem keys/server-n0.pem`)
    }
    expect(() => project.openssl("verify -CAfile ca.pem first.pem")).toThrow("unable to get local issuer")
    rmSync(project.path("keys/server-n0.pem"))
    expect(await project.keys()).toHaveLength(2)
  })

  it("repeats a step without a change, and refuses one out of order or for a company's CA", async () => {
    using project = new Company()
    await project.keys()
    await expect(project.rotateCa("issue")).rejects.toThrow("no rotation of the CA is under way")
    await project.rotateCa("trust")
    expect(await project.rotateCa("trust")).toEqual([])
    await expect(project.rotateCa("retire")).rejects.toThrow("no certificate for n0")
    project.createAuthority(P256)
    await expect(project.rotateCa("trust")).rejects.toThrow("a CA that lockstep keys did not make")
  })
})
