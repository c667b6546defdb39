// A parcel service. The gateway gets a label, registers the parcel with a replicated registry, and queues an event,
// which the tracker stores in PostgreSQL.
package main

import (
	"context"
	"database/sql"
	"fmt"
	"io"
	"log"
	"math/rand"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/lib/pq"
	"github.com/nats-io/nats.go"
)

var mended = os.Getenv("MENDED") != ""
var stopping, _ = signal.NotifyContext(context.Background(), syscall.SIGTERM)

func main() {
	map[string]func(){"gateway": gateway, "registry": registry, "tracker": tracker}[os.Args[1]]()
}

func get(url string, timeout time.Duration) error {
	response, err := (&http.Client{Timeout: timeout}).Get(url)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if _, err = io.ReadAll(response.Body); err == nil && response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", url, response.Status)
	}
	return err
}

func serve(isGraceful bool, handle func(*http.Request) (string, error)) {
	server := &http.Server{Addr: ":8000", ReadTimeout: 3 * time.Second}
	server.Handler = http.HandlerFunc(func(writer http.ResponseWriter, request *http.Request) {
		if text, err := handle(request); err != nil {
			log.Print("the request failed: ", err)
			writer.WriteHeader(http.StatusServiceUnavailable)
		} else {
			fmt.Fprint(writer, text)
		}
	})
	go server.ListenAndServe()
	<-stopping.Done()
	if isGraceful {
		server.Shutdown(context.Background())
	}
}

// retry repeats some work until it succeeds.
func retry(work func() error) {
	for err := work(); err != nil; err = work() {
		log.Print("an attempt failed: ", err)
		time.Sleep(500 * time.Millisecond)
	}
}

func openStream(reconnects bool) (stream nats.JetStreamContext) {
	retry(func() error {
		connection, err := nats.Connect("nats://nats", nats.MaxReconnects(-1), nats.ReconnectWait(time.Second/2),
			nats.PingInterval(time.Second), func(options *nats.Options) error {
				options.AllowReconnect = reconnects
				return nil
			})
		if err != nil {
			return err
		}
		stream, _ = connection.JetStream(nats.MaxWait(2 * time.Second))
		_, err = stream.AddStream(&nats.StreamConfig{Name: "parcels"})
		return err
	})
	return stream
}

func gateway() {
	stream := openStream(true)
	var labelTimeout time.Duration
	if mended {
		labelTimeout = 5 * time.Second
	}
	serve(mended, func(*http.Request) (string, error) {
		key := fmt.Sprint(time.Now().UnixNano())
		if err := get("http://labels:8000/", labelTimeout); err != nil {
			return "", err
		}
		if err := register(key); err != nil {
			return "", err
		}
		_, err := stream.Publish("parcels", []byte(key))
		return key, err
	})
}

// register tries each replica of the registry, beginning with any.
func register(key string) error {
	addresses, err := net.LookupHost("registry")
	first := rand.Int()
	for index := range addresses {
		address := addresses[(first%len(addresses)+index)%len(addresses)]
		if err = get("http://"+address+":8000/write?"+key, 2*time.Second); err == nil {
			break
		}
	}
	return err
}

func registry() {
	name, _ := os.Hostname()
	file, _ := os.OpenFile("registry-"+name, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	serve(true, func(request *http.Request) (string, error) {
		key := request.URL.RawQuery
		if _, err := fmt.Fprintln(file, key); err != nil || request.URL.Path == "/copy" {
			return "", err
		}
		if err := replicate(name, key); err != nil && mended {
			return "", err
		}
		return "", nil
	})
}

// replicate succeeds when one peer has a copy, which makes a majority of three.
func replicate(name string, key string) error {
	own, _ := net.LookupHost(name)
	addresses, _ := net.LookupHost("registry")
	results := make(chan error, len(addresses))
	for _, address := range addresses {
		if address == own[0] {
			results <- fmt.Errorf("no peer has a copy")
		} else {
			go func(url string) { results <- get(url, time.Second) }("http://" + address + ":8000/copy?" + key)
		}
	}
	for range addresses {
		if <-results == nil {
			return nil
		}
	}
	return fmt.Errorf("no peer has a copy")
}

// impatient gives each read from the database a timeout.
type impatient struct{ net.Conn }

func (connection impatient) Read(buffer []byte) (int, error) {
	connection.SetReadDeadline(time.Now().Add(2 * time.Second))
	return connection.Conn.Read(buffer)
}

func (impatient) Dial(network, address string) (net.Conn, error) {
	connection, err := net.DialTimeout(network, address, 2*time.Second)
	return impatient{connection}, err
}

func (dialer impatient) DialTimeout(network, address string, _ time.Duration) (net.Conn, error) {
	return dialer.Dial(network, address)
}

func tracker() {
	connector, _ := pq.NewConnector("host=db user=postgres sslmode=disable")
	connector.Dialer(impatient{})
	database := sql.OpenDB(connector)
	execute := func(statement string, values ...any) {
		retry(func() error {
			_, err := database.Exec(statement, values...)
			return err
		})
	}
	execute("CREATE TABLE IF NOT EXISTS events (id text PRIMARY KEY)")
	stream := openStream(mended)
	var subscription *nats.Subscription
	retry(func() (err error) {
		subscription, err = stream.PullSubscribe("parcels", "tracker", nats.AckWait(3*time.Second))
		return err
	})
	for stopping.Err() == nil {
		messages, err := subscription.Fetch(10, nats.MaxWait(time.Second))
		if err != nil && err != nats.ErrTimeout {
			log.Print("the subscription failed: ", err)
			time.Sleep(500 * time.Millisecond)
		}
		if !mended {
			for _, message := range messages {
				message.Ack()
			}
		}
		for _, message := range messages {
			execute("INSERT INTO events VALUES ($1) ON CONFLICT DO NOTHING", string(message.Data))
			message.Ack()
		}
	}
}
