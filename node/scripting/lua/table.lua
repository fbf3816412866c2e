-- The `table` library. `insert` is guarded, because a very negative position would loop for a long time.

local pick, tables = ...

local error, select, type = error, select, type
local contents, refuse_if_readonly = tables.contents, tables.refuse_if_readonly

local SHIFTED_ELEMENTS_MAX = 10000000

local functions = pick(table, "concat foreach foreachi getn maxn remove setn sort")

local insert = table.insert

function functions.insert(...)
    local list, position = ...
    if contents[list] then
        refuse_if_readonly(list)
    elseif type(position) == "number" and position < -SHIFTED_ELEMENTS_MAX and select("#", ...) > 2 then
        error("bad argument #2 to 'insert' (position out of bounds)")
    end
    return insert(...)
end

return functions
