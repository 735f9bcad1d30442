// Runs a Lua script that uses calls, tables, sorting, strings and the garbage collector.
#include <lauxlib.h>
#include <lua.h>
#include <lualib.h>

#include "../kernel.h"

static const char SCRIPT[] =
    "local function fibonacci(n)\n"
    "  if n < 2 then return n end\n"
    "  return fibonacci(n - 1) + fibonacci(n - 2)\n"
    "end\n"
    "local function tree(depth)\n"
    "  if depth == 0 then return {} end\n"
    "  return {tree(depth - 1), tree(depth - 1)}\n"
    "end\n"
    "local function size(node)\n"
    "  return node[1] and 1 + size(node[1]) + size(node[2]) or 1\n"
    "end\n"
    "local checksum, state = 0, 1\n"
    "local function mix(value) checksum = checksum * 1000003 + value end\n"
    "for round = 1, ... do\n"
    "  mix(fibonacci(23))\n"
    "  mix(size(tree(12)))\n"
    "  local numbers, words = {}, {}\n"
    "  for i = 1, 4000 do\n"
    "    state = state * 48271 % 2147483647\n"
    "    numbers[i], words[i] = state, string.format('w%x', state % 1000)\n"
    "  end\n"
    "  table.sort(numbers, function(a, b) return a > b end)\n"
    "  for _, number in ipairs(numbers) do mix(number) end\n"
    "  local counts = {}\n"
    "  for word in table.concat(words, ' '):gmatch('%w+') do\n"
    "    counts[word] = (counts[word] or 0) + 1\n"
    "    mix(counts[word])\n"
    "  end\n"
    "  local x = 0.0\n"
    "  for i = 1, 50000 do x = x * 0.5 + i / 3 end\n"
    "  mix(math.floor(x * 1000))\n"
    "  mix(#select(2, pcall(error, 'round ' .. round)))\n"
    "end\n"
    "return checksum\n";

static const luaL_Reg LIBRARIES[] = {
    {LUA_GNAME, luaopen_base},
    {LUA_MATHLIBNAME, luaopen_math},
    {LUA_STRLIBNAME, luaopen_string},
    {LUA_TABLIBNAME, luaopen_table},
};

static void check(lua_State *lua, int status) {
    if (status != LUA_OK) require(0, lua_tostring(lua, -1));
}

int main(int argc, char **argv) {
    int rounds = repetitions(argc, argv, 40);
    start_timer();
    lua_State *lua = luaL_newstate();
    require(lua != NULL, "out of memory");
    for (size_t i = 0; i < sizeof LIBRARIES / sizeof *LIBRARIES; i++) {
        luaL_requiref(lua, LIBRARIES[i].name, LIBRARIES[i].func, 1);
        lua_pop(lua, 1);
    }
    check(lua, luaL_loadstring(lua, SCRIPT));
    lua_pushinteger(lua, rounds);
    check(lua, lua_pcall(lua, 1, 1, 0));
    uint64_t checksum = (uint64_t)lua_tointeger(lua, -1);
    lua_close(lua);
    return report(checksum);
}
