package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/testenv/process"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// site is all processes that run.
type site struct {
	directory  string
	engine     *process.Supervisor
	kubernetes *process.Supervisor
	servers    []*process.Supervisor
	addresses  []string // of the servers
	tables     *clickhouse.DB
}

const engineAddress = "127.0.0.1:19480"

func newSite(program, apiserver string) (*site, error) {
	directory, err := os.MkdirTemp("", "tidemark-torture-")
	if err != nil {
		return nil, err
	}
	s := &site{directory: directory, addresses: []string{"127.0.0.1:19481", "127.0.0.1:19482"}}
	if err := s.start(program, apiserver); err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

func (s *site) start(program, apiserver string) error {
	kubeconfig, err := s.startKubernetes(apiserver)
	if err != nil {
		return fmt.Errorf("start the API server %q: %w: TIDEMARK_KUBE_APISERVER must name controlplane, as in make torture", apiserver, err)
	}
	s.engine, err = s.run("engine", program, "clickhouse", "--listen", engineAddress, "--data", filepath.Join(s.directory, "data"))
	if err != nil {
		return err
	}
	s.tables, err = clickhouse.Open(clickhouse.Config{Addr: []string{engineAddress}, Database: "tidemark", User: "default"})
	if err != nil {
		return err
	}
	schema := clickhouse.Schema{Database: "tidemark", SampleDays: 3, HistoryDays: 90}
	if err := eventually(func() error { return s.tables.Apply(context.Background(), schema) }); err != nil {
		return err
	}
	for _, address := range s.addresses {
		server, err := s.run("server-"+address, program, "server", "--listen", address, "--http-listen", "",
			"--clickhouse-addr", engineAddress, "--leader-elect", "--lease", "default/tidemark", "--advertise", address,
			"--kubeconfig", kubeconfig)
		if err != nil {
			return err
		}
		s.servers = append(s.servers, server)
	}
	return nil
}

// eventually calls until there is no error, for a minute.
func eventually(call func() error) error {
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(200 * time.Millisecond) {
		if err := call(); err == nil || time.Now().After(deadline) {
			return err
		}
	}
}

// run starts a program, and again whenever it ends. What it prints goes to a file.
func (s *site) run(name, program string, args ...string) (*process.Supervisor, error) {
	return process.Supervise(func() (*process.Process, error) {
		return process.Start(exec.Command(program, args...), filepath.Join(s.directory, name+".log"))
	}, log.Printf)
}

// startKubernetes starts the API server as a group of processes, and returns the path of its kubeconfig.
func (s *site) startKubernetes(apiserver string) (kubeconfig string, err error) {
	s.kubernetes, err = process.Supervise(func() (*process.Process, error) {
		command := exec.Command(apiserver, "--no-controllers")
		command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		if _, err := command.StdinPipe(); err != nil { // It ends when its input does.
			return nil, err
		}
		return process.Start(command, filepath.Join(s.directory, "kubernetes.log"))
	}, log.Printf)
	if err != nil {
		return "", err
	}
	readyLine := regexp.MustCompile(`(?m)^ready (.+)\n`)
	for deadline := time.Now().Add(2 * time.Minute); time.Now().Before(deadline); time.Sleep(200 * time.Millisecond) {
		if match := readyLine.FindStringSubmatch(s.kubernetes.Current().Output()); match != nil {
			return match[1], nil
		}
	}
	return "", errors.New("it is not ready after two minutes")
}

// signalKubernetes sends a signal to all processes of the API server.
func (s *site) signalKubernetes(signal syscall.Signal) {
	_ = syscall.Kill(-s.kubernetes.Current().PID(), signal)
}

func (s *site) kill(what string, supervisor *process.Supervisor) {
	log.Printf("killing the %s", what)
	supervisor.Current().Kill()
}

// close ends what has been started.
func (s *site) close() {
	if s.tables != nil {
		s.tables.Close()
	}
	for _, server := range s.servers {
		server.Release().Kill()
	}
	if s.engine != nil {
		s.engine.Release().Kill()
	}
	if s.kubernetes != nil {
		s.kubernetes.Release().Stop() // It has files of its own to remove.
	}
	_ = os.RemoveAll(s.directory)
}

// client returns a client that uses whichever server answers.
func (s *site) client() (*tidemark.Client, error) {
	addresses := manual.NewBuilderWithScheme("servers")
	state := resolver.State{}
	for _, address := range s.addresses {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: address})
	}
	addresses.InitialState(state)
	return tidemark.NewClient("servers:///", grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithResolvers(addresses),
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`))
}

// dial returns a client of one server, once that server answers.
func (s *site) dial(server int) (*tidemark.Client, error) {
	client, err := tidemark.NewClient(s.addresses[server], grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil, err
	}
	err = eventually(func() error {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_, err := client.ListQueueItems(ctx, &tidemarkv1.ListQueueItemsRequest{}) // It fails until a leader has loaded its state.
		return err
	})
	if err != nil {
		client.Close()
		return nil, fmt.Errorf("the server at %s does not answer: %w", s.addresses[server], err)
	}
	return client, nil
}

// awaitServers waits until all servers answer.
func (s *site) awaitServers() error {
	for server := range s.servers {
		client, err := s.dial(server)
		if err != nil {
			return err
		}
		client.Close()
	}
	return nil
}

// leader returns the server that evaluates.
func (s *site) leader() *process.Supervisor { return s.servers[s.leading()] }

func (s *site) follower() *process.Supervisor { return s.servers[1-s.leading()] }

func (s *site) leading() int {
	client, err := s.client()
	if err != nil {
		return 0
	}
	defer client.Close()
	leading := 0
	_ = eventually(func() error {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		status, err := client.GetStatus(ctx, &tidemarkv1.GetStatusRequest{})
		if status.GetLeader() == s.addresses[1] {
			leading = 1
		}
		return err
	})
	return leading
}
