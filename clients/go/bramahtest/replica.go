package bramahtest

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
)

var errExited = errors.New("bramahtest: a replica exited")

// replica is one "bramah server" process.
type replica struct {
	address string
	args    []string
	logFile string
	process *os.Process
	exited  chan struct{}
}

func planReplicas(folder string, cell settings) ([]*replica, error) {
	addresses, err := freeAddresses(2 * cell.size)
	if err != nil {
		return nil, err
	}
	clients, peers := addresses[:cell.size], addresses[cell.size:]
	var members []string
	for i := range cell.size {
		members = append(members, fmt.Sprintf("%d=%s/%s", i+1, peers[i], clients[i]))
	}
	var replicas []*replica
	for i := range cell.size {
		id := strconv.Itoa(i + 1)
		data := filepath.Join(folder, id)
		args := []string{
			"server", "--cell", cell.name, "--replica", id, "--data", data, "--members", strings.Join(members, ","),
			"--clients-listen", clients[i], "--peers-listen", peers[i],
		}
		replicas = append(replicas, &replica{address: clients[i], args: append(args, cell.flags...), logFile: data + ".log"})
	}
	return replicas, nil
}

// freeAddresses picks ports below the ephemeral range, so that no outgoing connection takes a killed replica's port.
func freeAddresses(count int) (addresses []string, err error) {
	for range 1000 {
		var listener net.Listener
		if listener, err = net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", 10000+rand.N(22000))); err != nil {
			continue
		}
		defer listener.Close()
		if addresses = append(addresses, listener.Addr().String()); len(addresses) == count {
			return addresses, nil
		}
	}
	return nil, fmt.Errorf("bramahtest: found no free port: %w", err)
}

// environment leaves out the user's own Bramah settings. Its defaults make a replica small, and yield to flags.
func environment() []string {
	kept := slices.DeleteFunc(os.Environ(), func(entry string) bool { return strings.HasPrefix(entry, "BRAMAH_") })
	return append(kept, "BRAMAH_LOG_SEGMENT_BYTES=4MiB", "BRAMAH_CLIENTS_THREADS=1")
}

func (r *replica) start(flags []string, onExit func(error)) error {
	program, err := Program()
	if err != nil {
		return err
	}
	log, err := os.OpenFile(r.logFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	command := exec.Command(program, slices.Concat(r.args, flags)...)
	command.Env, command.Stdout, command.Stderr, command.SysProcAttr = environment(), log, log, dieWithParent()
	started, exited := make(chan error), make(chan struct{})
	go func() {
		defer close(exited)
		// Linux sends the parent-death signal when the starting thread ends, so keep that thread.
		runtime.LockOSThread()
		started <- command.Start()
		status := command.Wait()
		onExit(fmt.Errorf("%w (%v):\n%s", errExited, status, r.logTail()))
	}()
	err = <-started
	r.process, r.exited = command.Process, exited
	return err
}

func (r *replica) running() bool {
	select {
	case <-r.exited:
		return false
	default:
		return r.process != nil
	}
}

func (r *replica) kill() {
	if r.running() {
		_ = r.process.Kill() // It fails only if the process has just exited.
		<-r.exited
	}
}

func (r *replica) logTail() string {
	log, err := os.ReadFile(r.logFile)
	if err != nil {
		return err.Error()
	}
	return string(log[max(0, len(log)-4096):])
}
