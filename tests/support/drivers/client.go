// An application on database/sql. run.py describes its input and output.
package main

import (
	"database/sql"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand"
	"net"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"github.com/go-sql-driver/mysql"
)

func open(dsn string) *sql.DB {
	// documented settings
	db, err := sql.Open("mysql", dsn+"?timeout=15s&readTimeout=60s&writeTimeout=60s")
	if err != nil {
		log.Fatal(err)
	}
	db.SetMaxOpenConns(16)
	db.SetMaxIdleConns(16)
	// end
	return db
}

func transact(db *sql.DB, id int) (stage, result string) {
	tx, err := db.Begin()
	if err != nil {
		var network *net.OpError
		var refusal *mysql.MySQLError
		if errors.As(err, &network) && network.Op == "dial" || errors.As(err, &refusal) && refusal.Number == 3032 {
			return "connect", code(err)
		}
		return "begin", code(err)
	}
	defer tx.Rollback()
	if _, err = tx.Exec(fmt.Sprintf("INSERT INTO %s VALUES (%d)", os.Getenv("DB_TABLE"), id)); err != nil {
		return "statement", code(err)
	}
	if err = tx.QueryRow("SELECT @@server_id").Scan(&result); err != nil {
		return "statement", code(err)
	}
	if err = tx.Commit(); err != nil {
		return "commit", code(err)
	}
	return "done", result
}

func code(err error) string {
	var server *mysql.MySQLError
	if errors.As(err, &server) {
		return fmt.Sprint(server.Number)
	}
	for errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	return err.Error()
}

// The package time does not reveal its monotonic clock.
func now() int64 {
	const monotonic = 1
	var at syscall.Timespec
	syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, monotonic, uintptr(unsafe.Pointer(&at)), 0)
	return at.Nano()
}

func main() {
	clients, _ := strconv.Atoi(os.Getenv("CLIENTS"))
	think, _ := time.ParseDuration(os.Getenv("THINK_MS") + "ms")
	db := open(os.ExpandEnv("$DB_USER:$DB_PASSWORD@tcp($DB_HOST:$DB_PORT)/$DB_NAME"))
	var stop atomic.Bool
	var running sync.WaitGroup
	running.Add(clients)
	for client := 0; client < clients; client++ {
		go func(id int) {
			defer running.Done()
			for ; !stop.Load(); id += clients {
				began := now()
				stage, result := transact(db, id)
				fmt.Println(began, now(), id, stage, result)
				time.Sleep(time.Duration(2 * rand.Float64() * float64(think)))
			}
		}(client)
	}
	io.Copy(io.Discard, os.Stdin)
	stop.Store(true)
	running.Wait()
	db.Close()
}
