// The gRPC application of ../workload.py on grpc-go. An order may also have `parallel`.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	xdscreds "google.golang.org/grpc/credentials/xds"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/xds"
)

type raw struct{}

func (raw) Name() string                       { return "proto" }
func (raw) Marshal(v any) ([]byte, error)      { return *v.(*[]byte), nil }
func (raw) Unmarshal(data []byte, v any) error { *v.(*[]byte) = append([]byte{}, data...); return nil }

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func service(name string) *grpc.ServiceDesc {
	var lock sync.Mutex
	attempts := map[string]int{}
	respond := func(_ any, ctx context.Context, decode func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) {
		var request []byte
		if err := decode(&request); err != nil {
			return nil, err
		}
		handle := func(ctx context.Context, _ any) (any, error) {
			header := func(key string) string { return strings.Join(metadata.ValueFromIncomingContext(ctx, key), "") }
			ms, _ := strconv.Atoi(header("sleep"))
			time.Sleep(time.Duration(ms) * time.Millisecond)
			lock.Lock()
			defer lock.Unlock()
			flaky := header("flaky")
			attempts[flaky]++
			if header("fail") == name || (flaky != "" && attempts[flaky]%2 == 1) {
				return nil, status.Error(codes.Unavailable, "as requested")
			}
			response := []byte(name)
			return &response, nil
		}
		if intercept == nil {
			return handle(ctx, nil)
		}
		method, _ := grpc.Method(ctx)
		return intercept(ctx, &request, &grpc.UnaryServerInfo{FullMethod: method}, handle)
	}
	methods := []grpc.MethodDesc{{MethodName: "Get", Handler: respond}, {MethodName: "Put", Handler: respond}}
	return &grpc.ServiceDesc{ServiceName: "test.Shop", Methods: methods}
}

func serve(name, address, mode string) {
	listener, options := must(net.Listen("tcp", address)), []grpc.ServerOption{grpc.ForceServerCodec(raw{})}
	if mode == "plain" {
		server := grpc.NewServer(options...)
		server.RegisterService(service(name), nil)
		log.Fatal(server.Serve(listener))
	}
	if mode == "xds" {
		fallback := xdscreds.ServerOptions{FallbackCreds: insecure.NewCredentials()}
		options = append(options, grpc.Creds(must(xdscreds.NewServerCredentials(fallback))))
	}
	server := must(xds.NewGRPCServer(options...))
	server.RegisterService(service(name), nil)
	log.Fatal(server.Serve(listener))
}

func dial(target string) *grpc.ClientConn {
	credentials := insecure.NewCredentials()
	if strings.HasPrefix(target, "xds:") {
		credentials = must(xdscreds.NewClientCredentials(xdscreds.ClientOptions{FallbackCreds: credentials}))
	}
	pauses := backoff.DefaultConfig
	pauses.MaxDelay = time.Second
	connecting := grpc.WithConnectParams(grpc.ConnectParams{Backoff: pauses, MinConnectTimeout: 20 * time.Second})
	return must(grpc.NewClient(target, grpc.WithTransportCredentials(credentials), grpc.WithNoProxy(), connecting))
}

func call(channel *grpc.ClientConn, method string, headers map[string]string) string {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	request, response := make([]byte, 100), []byte{}
	ctx = metadata.NewOutgoingContext(ctx, metadata.New(headers))
	if err := channel.Invoke(ctx, method, &request, &response, grpc.ForceCodec(raw{})); err != nil {
		log.Print(err)
		return code.Code(status.Code(err)).String()
	}
	return string(response)
}

func main() {
	if arguments := append(os.Args[1:], "xds"); len(arguments) > 2 {
		go serve(arguments[0], arguments[1], arguments[2])
	}
	channels, input := map[string]*grpc.ClientConn{}, json.NewDecoder(os.Stdin)
	for {
		var order struct {
			Target, Method  string
			Count, Parallel int
			Headers         map[string]string
		}
		if input.Decode(&order) != nil {
			return
		}
		if channels[order.Target] == nil {
			channels[order.Target] = dial(order.Target)
		}
		results, parallel := make([]string, order.Count), max(order.Parallel, 1)
		var callers sync.WaitGroup
		for first := range parallel {
			callers.Go(func() {
				for at := first; at < order.Count; at += parallel {
					results[at] = call(channels[order.Target], order.Method, order.Headers)
				}
			})
		}
		callers.Wait()
		fmt.Println(string(must(json.Marshal(results))))
	}
}
