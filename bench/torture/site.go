package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/clickhouse"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// site is all processes that run.
type site struct {
	directory  string
	engine     *process
	kubernetes *process
	servers    []*process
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
	ready := make(chan string, 1)
	s.kubernetes = s.run(kubernetesName, ready, apiserver, "--dir", filepath.Join(directory, "kubernetes"))
	s.engine = s.run("engine", nil, program, "clickhouse", "--listen", engineAddress, "--data", filepath.Join(directory, "data"))
	s.tables, err = clickhouse.Open(clickhouse.Config{Addr: []string{engineAddress}, Database: "tidemark", User: "default"})
	if err != nil {
		return nil, err
	}
	schema := clickhouse.Schema{Database: "tidemark", SampleDays: 3, HistoryDays: 90}
	if err := eventually(func() error { return s.tables.Apply(context.Background(), schema) }); err != nil {
		s.close()
		return nil, err
	}
	var kubeconfig string
	select {
	case line := <-ready:
		kubeconfig = strings.TrimPrefix(line, "ready ")
	case <-time.After(2 * time.Minute):
		s.close()
		return nil, fmt.Errorf("the API server %q has not started: TIDEMARK_KUBE_APISERVER must name kubedev, as in make torture", apiserver)
	}
	for _, address := range s.addresses {
		s.servers = append(s.servers, s.run("server "+address, nil, program, "server", "--listen", address, "--http-listen", "",
			"--clickhouse-addr", engineAddress, "--leader-elect", "--lease", "default/tidemark", "--advertise", address,
			"--kubeconfig", kubeconfig))
	}
	return s, nil
}

// eventually calls until there is no error, for a minute.
func eventually(call func() error) error {
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(200 * time.Millisecond) {
		if err := call(); err == nil || time.Now().After(deadline) {
			return err
		}
	}
}

// process is a program that is started again whenever it ends, as a kubelet does.
type process struct {
	name   string
	pid    atomic.Int64
	starts atomic.Int64
	stop   atomic.Bool
	done   chan struct{}
}

// run starts a program. What it prints goes to a file; its first line also to a channel, if there is one.
func (s *site) run(name string, firstLine chan<- string, program string, args ...string) *process {
	p := &process{name: name, done: make(chan struct{})}
	go func() {
		defer close(p.done)
		for !p.stop.Load() {
			if err := s.runOnce(p, firstLine, program, args); !p.stop.Load() {
				log.Printf("%s ended (%v) and is started again", name, err)
				time.Sleep(200 * time.Millisecond)
			}
		}
	}()
	return p
}

const kubernetesName = "kubernetes"

func (s *site) runOnce(p *process, firstLine chan<- string, program string, args []string) error {
	output, err := os.OpenFile(filepath.Join(s.directory, strings.ReplaceAll(p.name, " ", "-")+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer output.Close()
	command := exec.Command(program, args...)
	command.Stderr = output
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: p.name == kubernetesName}
	if _, err := command.StdinPipe(); err != nil { // the Kubernetes API ends with it
		return err
	}
	stdout, err := command.StdoutPipe()
	if err != nil {
		return err
	}
	if err := command.Start(); err != nil {
		return err
	}
	p.pid.Store(int64(command.Process.Pid))
	p.starts.Add(1)
	lines := bufio.NewScanner(stdout)
	for lines.Scan() {
		fmt.Fprintln(output, lines.Text())
		if firstLine != nil {
			firstLine <- lines.Text()
			firstLine = nil
		}
	}
	return command.Wait()
}

func (s *site) signal(p *process, signal syscall.Signal) {
	pid := int(p.pid.Load())
	if pid == 0 {
		return // It has never started, and 0 would mean our own group.
	}
	if p.name == kubernetesName { // It is a group of processes.
		pid = -pid
	}
	_ = syscall.Kill(pid, signal)
}

func (s *site) kill(what string, p *process) {
	log.Printf("killing the %s", what)
	s.signal(p, syscall.SIGKILL)
}

func (s *site) close() {
	s.tables.Close()
	for _, p := range append(s.servers, s.engine, s.kubernetes) {
		p.stop.Store(true)
		if pid := int(p.pid.Load()); p == s.kubernetes && pid != 0 { // It has files of its own to remove.
			_ = syscall.Kill(pid, syscall.SIGTERM)
		} else {
			s.signal(p, syscall.SIGKILL)
		}
		<-p.done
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

// leader returns the server that evaluates.
func (s *site) leader() *process { return s.servers[s.leading()] }

func (s *site) follower() *process { return s.servers[1-s.leading()] }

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
