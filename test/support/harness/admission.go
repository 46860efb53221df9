package harness

import (
	"flag"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// No fixed -parallel suits these tests. Some wait for a timer and cost nothing, and others keep several processes busy.
// Too many busy ones at once cost more CPU in total, because every connector polls, and reads the binlog and samples
// the topics of all the others. So -parallel is only the upper limit, and a test starts when the machine has room.
const (
	alwaysAdmitted    = 3                // tests of the siblings, however busy the machine is
	admissionPatience = 10 * time.Second // those tests might all be waiting for this one
	runnablePerCPU    = 4                // enough to keep the processors busy
)

var admission struct {
	queue    sync.Mutex // one test at a time looks at the load
	admitted scoped[bool]
}

// Admit waits until the machine has room for another test, unless t or a parent has been admitted. Reserving a server
// or creating a database with this package calls it.
func Admit(t testing.TB) {
	const key = "admitted"
	if admission.admitted.all(t)[key] {
		return
	}
	admission.queue.Lock()
	defer admission.queue.Unlock()
	defer unlock(lockFile(siblingFile("admission"), syscall.LOCK_EX))

	// -parallel applies to each process, so the slots make it the limit of all siblings together.
	limit, _ := strconv.Atoi(flag.Lookup("test.parallel").Value.String())
	running := slots{"running", limit}
	deadline := time.Now().Add(admissionPatience)
	for running.taken() >= alwaysAdmitted && time.Now().Before(deadline) {
		if machineHasRoom() {
			break
		}
	}
	admission.admitted.set(t, key, true)
	slot := running.take(admissionPatience)
	t.Cleanup(func() { unlock(slot) })
}

// machineHasRoom watches the number of runnable threads for a moment. It is true if the system does not report it.
func machineHasRoom() bool {
	const samples = 5
	var sum float64
	for range samples {
		time.Sleep(25 * time.Millisecond)
		stat, _ := os.ReadFile("/proc/stat")
		sum += runnableThreadsPerCPU(string(stat))
	}
	return sum/samples <= runnablePerCPU
}

// runnableThreadsPerCPU parses /proc/stat. In a container, both of its figures are those of the host.
func runnableThreadsPerCPU(stat string) float64 {
	cpus := strings.Count(stat, "\ncpu")
	_, rest, _ := strings.Cut(stat, "\nprocs_running ")
	number, _, _ := strings.Cut(rest, "\n")
	runnable, err := strconv.Atoi(number)
	if err != nil || cpus == 0 {
		return 0
	}
	return float64(runnable) / float64(cpus)
}
