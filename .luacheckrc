-- Tarantool is LuaJIT with these additions.
local function fields(names)
  local result = {}
  for name in names:gmatch("%S+") do table.insert(result, name) end
  return {fields = result}
end

stds.tarantool = {
  globals = {"box"},
  read_globals = {
    "_TARANTOOL", "dostring", "tonumber64", "utf8",
    debug = fields("sourcedir sourcefile"),
    os = fields("environ setenv"),
    package = fields("search searchroot setsearchroot"),
    string = fields("center endswith fromhex hex ljust lstrip rjust rstrip split startswith strip"),
    table = fields("copy deepcopy new"),
  },
}
std = "luajit+tarantool"
