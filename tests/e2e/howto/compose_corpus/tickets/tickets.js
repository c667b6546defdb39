// A box office. api reads the show from PostgreSQL, fetches its reviews, and charges for a ticket.
const fs = require("fs");
const express = require("express");
const { Pool } = require("pg");

const MENDED = Boolean(process.env.MENDED);
const LOCK = "/tmp/payments.lock";
const app = express();

async function call(url, options = {}) {
  const response = await fetch(url, { ...options, signal: AbortSignal.timeout(2000) });
  const text = await response.text();
  if (!response.ok) throw new Error(`${url} failed with ${response.status}`);
  return text;
}

async function readReviews() {
  if (MENDED) return call("http://reviews:8000/").catch(() => "");
  const deadline = Date.now() + 2000;
  for (;;) {
    try {
      return await call("http://reviews:8000/");
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

function charge(ticket) {
  const headers = MENDED ? { "Idempotency-Key": ticket } : {};
  const attempt = () => call(`http://payments:8000/${ticket}`, { method: "POST", headers });
  return attempt().catch((error) => {
    if (!["AbortError", "TimeoutError"].includes(error.name)) throw error;
    return attempt();
  });
}

const roles = {
  api() {
    const timeouts = MENDED ? { query_timeout: 2000, connectionTimeoutMillis: 2000 } : {};
    const pool = new Pool({ host: "db", user: "postgres", ...timeouts });
    if (MENDED) pool.on("error", (error) => console.error(`an idle connection failed: ${error.message}`));
    app.get("/", async (request, response) => {
      try {
        await pool.query("SELECT current_date");
        await readReviews();
        await charge(request.get("Ticket-ID"));
        response.send(request.get("Ticket-ID"));
      } catch (error) {
        console.error(`the sale failed: ${error.message}`);
        response.sendStatus(503);
      }
    });
  },
  payments() {
    const isLocked = !MENDED && fs.existsSync(LOCK);
    fs.writeFileSync(LOCK, "");
    process.on("exit", () => fs.unlinkSync(LOCK));
    fs.appendFileSync("charges", "");
    const charged = new Set(fs.readFileSync("charges", "utf8").split("\n"));
    app.post("/:ticket", (request, response) => {
      if (isLocked) {
        console.error(`error: ${LOCK} exists`);
        return response.sendStatus(500);
      }
      if (!charged.has(request.get("Idempotency-Key"))) {
        fs.appendFileSync("charges", `${request.params.ticket}\n`);
      }
      charged.add(request.params.ticket);
      response.send("charged");
    });
  },
  reviews() {
    app.get("/", (_, response) => response.send("five stars"));
  },
};

roles[process.argv[2]]();
const server = app.listen(8000);
process.on("SIGTERM", () => {
  server.close(() => process.exit(0));
  setInterval(() => server.closeIdleConnections(), 100);
});
