# Prints a parcel's label, with the date from PostgreSQL.
require "pg"
require "sinatra/base"
require "timeout"

MENDED = !ENV.fetch("MENDED", "").empty?
# Each of the five slots holds a connection, or nil if it has none yet.
POOL = Queue.new(Array.new(5))

class Labels < Sinatra::Base
  def with_connection
    connection = Timeout.timeout(2) { POOL.pop }
    begin
      result = Timeout.timeout(2) do
        connection ||= PG.connect(host: "db", user: "postgres", sslmode: "disable")
        yield connection
      end
    rescue PG::Error, Timeout::Error
      connection&.close
      POOL << nil if MENDED
      raise
    end
    POOL << connection
    result
  end

  get "/" do
    with_connection { |connection| connection.exec("SELECT current_date").getvalue(0, 0) }
  rescue PG::Error, Timeout::Error => error
    warn "the label failed: #{error.message}"
    503
  end
end

sleep 0.5 until PG::Connection.ping(host: "db", user: "postgres", connect_timeout: 2) == PG::PQPING_OK
run Labels
