import { expect } from "@playwright/test";
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { type AddressInfo, connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

const executable = join(import.meta.dirname, "../../build/tidemark");
// Without the developer's own settings.
const env = { CHDB_LIB_PATH: process.env.CHDB_LIB_PATH, TMPDIR: tmpdir() };

/** A running command of build/tidemark. */
export class Command {
  output = "";
  private readonly child: ChildProcess;
  private readonly closed: Promise<unknown>;

  constructor(...args: string[]) {
    this.child = spawn(executable, args, { env });
    this.closed = once(this.child, "close");
    for (const stream of [this.child.stdout, this.child.stderr]) stream?.on("data", (text) => (this.output += text));
  }

  /** Waits until the command has printed something, and returns the pattern's first group. */
  async printed(pattern: RegExp): Promise<string> {
    const isOver = () => pattern.test(this.output) || this.child.exitCode !== null;
    await expect.poll(isOver, { timeout: 180_000, intervals: [50] }).toBe(true);
    expect(this.output).toMatch(pattern);
    return pattern.exec(this.output)?.[1] ?? "";
  }

  async stop(signal: NodeJS.Signals = "SIGKILL"): Promise<void> {
    this.child.kill(signal);
    await this.closed;
  }
}

/** Returns a free address. An idle connection keeps its port from being given to others, also while the server restarts. */
export async function reserveAddress(): Promise<string> {
  const listener = createServer((socket) => socket.unref()).listen(0, "127.0.0.1");
  await once(listener, "listening");
  const { port } = listener.address() as AddressInfo;
  connect(port, "127.0.0.1").unref();
  await once(listener, "connection");
  listener.close();
  return `127.0.0.1:${port}`;
}

const policies = `policies:
  - {name: evaluating, services: ["lab/*"], mode: observe-only}
  - {name: trial-plan, services: ["trial/*"], max: {cpu: 1}}
  - {name: too-small, services: ["small/*"], max: {memory: 2Gi}}
  - {name: self-service, services: ["team/*"], teams: {may_set: [min], up_to: {min: {cpu: 2}}}}
  - name: with-groups
    services: ["grouped/*"]
    rule: threshold
    groups:
      templates:
        - {name: small, cpu: 1, memory: 2Gi, max_replicas: 1}
        - {name: large, cpu: 4, memory: 8Gi, storage: 100Gi}
`;

/** A real `tidemark up` with a directory and ports of its own. A core costs $20 a month, and a GiB $2. */
export class Server {
  readonly url: string;
  private readonly directory = mkdtempSync(join(tmpdir(), "tidemark-console-"));
  private readonly tokens = join(this.directory, "tokens");
  private readonly commands: Command[] = [];
  private operatorToken = "";

  constructor(private readonly address: string) {
    this.url = `http://${address}/`;
  }

  get log(): string {
    return this.commands.map((command) => command.output).join("\n");
  }

  /** Starts the server, with authentication if it has tokens. */
  async start(...flags: string[]): Promise<Command> {
    const policy = join(this.directory, "policy.yaml");
    writeFileSync(policy, policies);
    if (this.operatorToken) flags.push(`--tokens=${this.tokens}`);
    flags.push(`--http-listen=${this.address}`, "--listen=127.0.0.1:0", "--clickhouse-listen=127.0.0.1:0");
    const up = this.run("up", `--data=${this.directory}`, `--policy=${policy}`, "--cpu-price=20", "--memory-price=2", ...flags);
    await up.printed(/Console: /);
    return up;
  }

  /** Starts a ClickHouse that can fail on its own. */
  async startClickHouse(address: string): Promise<Command> {
    const clickhouse = this.run("clickhouse", `--listen=${address}`, `--data=${join(this.directory, "clickhouse")}`);
    await clickhouse.printed(/ClickHouse listens/);
    return clickhouse;
  }

  private run(...args: string[]): Command {
    const command = new Command(...args);
    this.commands.push(command);
    return command;
  }

  async remove(): Promise<void> {
    await Promise.all(this.commands.map((command) => command.stop()));
    rmSync(this.directory, { recursive: true });
  }

  /** Call it before start. */
  addToken(name: string, role: string, ...flags: string[]): string {
    this.operatorToken ||= this.createToken("test", "operator");
    return this.createToken(name, role, ...flags);
  }

  private createToken(name: string, ...args: string[]): string {
    const secret = join(this.directory, `${name}.token`);
    execFileSync(executable, ["token", name, ...args, `--write-secret=${secret}`, `--append-line=${this.tokens}`], {
      env,
      stdio: "pipe",
    });
    return readFileSync(secret, "utf8").trim();
  }

  revokeToken(name: string): void {
    const lines = readFileSync(this.tokens, "utf8").split("\n");
    writeFileSync(`${this.tokens}.new`, lines.filter((line) => !line.split(/\s/).includes(name)).join("\n"));
    renameSync(`${this.tokens}.new`, this.tokens);
  }

  /** Calls the HTTP API, with POST if there is a body, and expects it to accept everything. */
  async call(path: string, body?: object) {
    const response = await fetch(`${this.url}v1/${path}`, {
      method: body ? "POST" : "GET",
      body: JSON.stringify(body),
      headers: {
        "Content-Type": "application/json",
        Connection: "close",
        ...(this.operatorToken && { Authorization: `Bearer ${this.operatorToken}` }),
      },
    });
    const answer = await response.json();
    expect(response.status, `${path}: ${answer.message}`).toBe(200);
    expect(answer.rejections).toBeUndefined();
    return answer;
  }
}
