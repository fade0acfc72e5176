// Posts five records from each of 200 workers with Go's default client, which repeats no post.
// Usage: pool URL
package main

import (
	"crypto/md5"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"sync"
)

func post(id string) {
	body := fmt.Sprintf(`{"id":%q,"raw":%q,"signature":"%x"}`, id, id, md5.Sum([]byte(id)))
	response, err := http.Post(os.Args[1]+"/postNewData", "application/json", strings.NewReader(body))
	if err != nil {
		log.Fatal(err)
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if err != nil || !strings.Contains(string(answer), `"msg":"ok"`) {
		log.Fatalf("%s: %s %s %v", id, response.Status, answer, err)
	}
}

func main() {
	var workers sync.WaitGroup
	for worker := 0; worker < 200; worker++ {
		workers.Add(1)
		go func(worker int) {
			defer workers.Done()
			for number := 0; number < 5; number++ {
				post(fmt.Sprintf("%d/%d", worker, number))
			}
		}(worker)
	}
	workers.Wait()
}
