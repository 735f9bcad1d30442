// Uses one SQLite database with the default rollback journal.
//
//   entries N    inserts entry N and rewrites all filler rows, in one transaction that exceeds the page cache
//   entries      checks the database, and outputs the entries
#include <sqlite3.h>
#include <stdio.h>
#include <stdlib.h>

static sqlite3 *database;

static int print_row(void *unused, int count, char **values, char **names)
{
    return puts(values[0]) < 0;
}

static void execute(const char *statements)
{
    if (sqlite3_exec(database, statements, print_row, NULL, NULL) != SQLITE_OK) {
        printf("error: %s\n", sqlite3_errmsg(database));
        exit(1);
    }
}

int main(int argc, char **argv)
{
    if (sqlite3_open("entries.db", &database) != SQLITE_OK)
        return 1;
    sqlite3_busy_timeout(database, 20000);
    if (argc < 2) {
        execute("PRAGMA integrity_check;"
                "SELECT count(*) FROM filler WHERE entries != (SELECT count(*) FROM entries);"
                "SELECT number FROM entries");
        return 0;
    }
    execute(sqlite3_mprintf(
        "PRAGMA cache_size = 4; BEGIN IMMEDIATE;"
        "CREATE TABLE IF NOT EXISTS entries(number PRIMARY KEY);"
        "CREATE TABLE IF NOT EXISTS filler(id INTEGER PRIMARY KEY, entries, bytes);"
        "INSERT INTO entries VALUES (%d);"
        "WITH RECURSIVE ids(id) AS (VALUES (1) UNION SELECT id + 1 FROM ids WHERE id < 20)"
        "  REPLACE INTO filler SELECT id, (SELECT count(*) FROM entries), randomblob(3000) FROM ids",
        atoi(argv[1])));
    // The transaction stays open for a while, so that backups and failures find it incomplete.
    sqlite3_sleep(200);
    execute("COMMIT");
    return 0;
}
