// A web application for Node: server.cjs PORT [http2]. It logs "executed ID" for each request that it executes.
const crypto = require("node:crypto");
const http = require("node:http");
const http2 = require("node:http2");
const { Readable } = require("node:stream");
const { finished } = require("node:stream/promises");
const { setTimeout: sleep } = require("node:timers/promises");
const { WebSocketServer } = require("ws");

const waiting = new Map();

const handlers = {
  async ok(request, response, query) {
    await finished(request.resume());
    await sleep(1000 * (query.after ?? 0));
    response.statusCode = Number(query.status ?? 200);
    response.end("ok");
  },
  hang() {},
  reset(request) {
    request.socket.destroy();
  },
  // Closes a connection that was idle for 2.5 s at the worst moment: when the next request has just been sent.
  impatient(request, response, query) {
    const connection = request.stream?.session ?? request.socket;
    if (performance.now() - connection.lastUsedAt > 2500) return connection.destroy();
    connection.lastUsedAt = performance.now();
    return handlers.ok(request, response, query);
  },
  // As `barrier`, and names the connection of the request.
  connection(request, response, query) {
    response.setHeader("x-client-port", request.socket.remotePort);
    handlers.barrier(request, response, query);
  },
  // Describes the request as it has arrived.
  async echo(request, response) {
    const hash = crypto.createHash("sha256");
    for await (const chunk of request) hash.update(chunk);
    const { method, url, headers, rawHeaders, trailers } = request;
    response.end(JSON.stringify({ method, url, headers, rawHeaders, trailers, sha256: hash.digest("hex") }));
  },
  duplex(request, response) {
    request.pipe(response);
  },
  async events(_request, response, query) {
    response.setHeader("Content-Type", "text/event-stream");
    for (let number = 0; number < query.count && !response.destroyed; number++) {
      if (number > 0) await sleep(1000 * query.pause);
      response.write(`data: ${number}\n\n`);
    }
    response.end();
  },
  download(_request, response, query) {
    const megabyte = Buffer.alloc(1 << 20);
    function* chunks() {
      for (let number = 0; number < query.megabytes; number++) {
        console.log(`produced ${query.id}`);
        yield megabyte;
      }
    }
    response.setHeader("Content-Length", query.megabytes * megabyte.length);
    Readable.from(chunks(), { highWaterMark: 1 }).pipe(response);
  },
  async truncated(request, response) {
    response.write("half");
    await sleep(3000);
    request.socket.destroy();
  },
  headers(_request, response, query) {
    for (let number = 0; number < query.count; number++) response.setHeader(`x-h${number}`, "a".repeat(query.bytes));
    response.setHeader("Set-Cookie", ["a=1", "b=2"]);
    response.end("ok");
  },
  reason(_request, response) {
    response.writeHead(400, "Unknown Customer").end();
  },
  text(_request, response) {
    response.setHeader("Content-Type", "text/plain");
    response.end("text ".repeat(200));
  },
  trailers(_request, response) {
    response.write("ok");
    response.addTrailers({ checksum: "1234" });
    response.end();
  },
  push(request, response) {
    response.end(request.stream.pushAllowed ? "push allowed" : "push disabled");
  },
  hints(_request, response) {
    response.writeEarlyHints({ link: "</style.css>; rel=preload; as=style" });
    response.end("ok");
  },
  // Responds only when `count` requests are open at the same time.
  barrier(_request, response, query) {
    const responses = waiting.get(query.id) ?? [];
    waiting.set(query.id, responses);
    if (responses.push(response) == query.count) responses.forEach((open) => open.end("ok"));
  },
};

function parse(request) {
  const [path, search] = request.url.split("?");
  const query = Object.fromEntries(new URLSearchParams(search));
  console.log(`executed ${query.id}`);
  return [path.split("/")[1], query];
}

async function serve(request, response) {
  const [name, query] = parse(request);
  response.on("close", () => console.log(`closed ${query.id}`));
  try {
    await (handlers[name] ?? handlers.ok)(request, response, query);
  } catch (error) {
    console.log(error.message);
  }
}

function http1Server() {
  const server = http.createServer({ maxHeaderSize: 1 << 20, keepAlive: true, keepAliveInitialDelay: 5000 }, serve);
  server.maxHeadersCount = 0; // by default, Node rejects a request with over 1,000 headers
  server.on("checkContinue", (request, response) => {
    if (request.url.startsWith("/moved")) return response.writeHead(307, { Location: "/ok" }).end();
    response.writeContinue();
    serve(request, response);
  });
  server.on("connect", (_request, socket) => socket.end("HTTP/1.1 200 OK\r\n\r\n"));
  const sockets = new WebSocketServer({ noServer: true, perMessageDeflate: true });
  server.on("upgrade", (request, socket, head) => {
    parse(request);
    socket.on("error", () => {});
    const protocol = request.headers.upgrade;
    if (protocol.toLowerCase() != "websocket") {
      return socket.end(`HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: ${protocol}\r\n\r\n`);
    }
    sockets.handleUpgrade(request, socket, head, (websocket) => {
      websocket.on("message", (data, binary) => websocket.send(data, { binary }));
    });
  });
  return server;
}

const [port, version] = process.argv.slice(2);
const server = version == "http2" ? http2.createServer({ maxSessionMemory: 1000 }, serve) : http1Server();
server.listen({ port, host: "0.0.0.0", backlog: 4096 });
